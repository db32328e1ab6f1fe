# A guest in a boot sector, for any machine with SeaBIOS. It keeps four counters in the second sector of its disk, which
# it checks and rewrites six times a second. After the power button it goes on for SHUTDOWN_SEC, then powers off.
    .code16
    .set ORIGIN, 0x7c00
    .set BOOTS, 0x9000            # the sector is read to this address
    .set SHUTDOWNS, BOOTS + 4
    .set WRITES, BOOTS + 8
    .set MISMATCHES, BOOTS + 12   # how often WRITES on the disk differed from EXPECTED
    .set EXPECTED, 0xa000
    .set ROUNDS_LEFT, 0xa004
    .set PM, 0x600                # ACPI's registers: status at +0, enable at +2, control at +4
    .set BUTTON, 0x100

    .macro pm_write register, value
    mov $PM + \register, %dx
    mov $\value, %ax
    out %ax, %dx
    .endm

    .globl _start
_start:
    push $0
    pop %ds
    sti
    pm_write 2, BUTTON
    call load
    incl BOOTS
    call store
1:  call round
    mov $PM, %dx
    in %dx, %ax
    and $BUTTON, %ax
    jz 1b
    movl $6 * SHUTDOWN_SEC, ROUNDS_LEFT
2:  call round
    decl ROUNDS_LEFT
    jg 2b
    incl SHUTDOWNS
    call store
    pm_write 4, 0x2000            # sleep state 0 is "off"
    jmp .

round:
    .rept 3                       # the BIOS timer interrupts 18 times a second
    hlt
    .endr
    call load
    mov EXPECTED, %eax
    cmp WRITES, %eax
    je store
    incl MISMATCHES
store:
    incl WRITES
    pushl WRITES
    popl EXPECTED
    mov $0x4300, %ax
    jmp transfer
load:
    mov $0x4200, %ax
transfer:
    mov $ORIGIN + request, %si
    movw $1, 2(%si)               # after an error, the BIOS leaves a count of zero
    mov $0x80, %dl
    int $0x13
    ret

request:                          # its size, the count of sectors, the buffer, and the first sector
    .word 16, 1, BOOTS, 0
    .quad 1

    .org 510
    .word 0xaa55
