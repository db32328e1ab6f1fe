# A firmware guest for the machine type `pc`. It rewrites 128 pages without end, and powers off when the power button is
# pressed. With the symbol IGNORES_BUTTON it does not, and with SUSPENDS it goes to sleep instead.
        .code16
        .set PM, 0x600                  # ACPI's registers: status at +0, enable at +2, control at +4
        .set BUTTON, 0x100
        .macro pm_config register, value
        mov $0xcf8, %dx
        mov $0x80000b00 + \register, %eax
        out %eax, %dx
        mov $0xcfc, %dx
        mov $\value, %eax
        out %eax, %dx
        .endm

start:  pm_config 0x40, PM
        pm_config 0x80, 1
.ifndef IGNORES_BUTTON
        mov $PM + 2, %dx
        mov $BUTTON, %ax
        out %ax, %dx
.endif
round:  mov $0x1000, %bx
page:   mov %bx, %ds
        incl 0
        add $0x100, %bx
        cmp $0x9000, %bx
        jne page
        mov $PM, %dx
        in %dx, %ax
        test $BUTTON, %ax
        jz round
        mov $PM + 4, %dx
.ifdef SUSPENDS
        mov $0x2400, %ax                # sleep state 1 is "suspend to RAM"
.else
        mov $0x2000, %ax                # sleep state 0 is "off"
.endif
        out %ax, %dx
        jmp round

        .org 0xfff0
        jmp start
        .org 0x10000
