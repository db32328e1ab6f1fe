# Firmware guest: 16-bit real mode, given to QEMU with -bios. It counts in memory; for each count it
# dirties 16 pages and writes "tick N" (eight hex digits) to COM1. A gap or a repeat shows that memory was lost.
# With the symbol SLEEPS it counts 200 times a second, and is halted in between.
# With DRAWS it keeps the count in the video memory of the card in PCI slot 5, which needs emulation.
    .code16
    .globl _start
_start:
    cli
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %ss
    mov $0x7c00, %sp
.ifdef DRAWS
    .macro configure register, value
    mov $0xcf8, %dx
    mov $0x80000000 + (5 << 11) + \register, %eax
    out %eax, %dx
    mov $0xcfc, %dx
    mov $\value, %eax
    out %eax, %dx
    .endm
    .set COUNT, 0xe0000000    # beyond the segment's limit, which emulation does not check
    configure 0x10, COUNT     # where the card's memory is
    configure 0x04, 2         # turns it on
    .set SCREEN_END, COUNT + 250 * 4096
    mov $COUNT, %edi          # noise, so that the screen takes time to send
1:  imul $1664525, %eax
    add $1013904223, %eax
    mov %eax, (%edi)
    add $4, %edi
    cmp $SCREEN_END, %edi
    jb 1b
.else
    .set COUNT, 0x600
.endif
    addr32 movl $0, COUNT
.ifdef SLEEPS
    movw $wake, 8 * 4
    movw $0xf000, 8 * 4 + 2
    mov $0x1b, %ecx           # without the APIC, the PIC's interrupts reach the processor
    rdmsr
    and $~0x800, %eax
    wrmsr
    .macro set port, value
    mov $\value, %al
    out %al, $\port
    .endm
    set 0x20, 0x11            # the PIC: vectors from 8, automatic end of interrupt, only the timer
    set 0x21, 8
    set 0x21, 4
    set 0x21, 3
    set 0x21, 0xfe
    set 0x43, 0x34            # the timer: every 5966 ticks of 1.193 MHz
    set 0x40, 0x4e
    set 0x40, 0x17
.endif
next:
    addr32 mov COUNT, %ebx
    inc %ebx
    addr32 mov %ebx, COUNT
.ifdef DRAWS
    mov $COUNT, %edi
1:  mov %ebx, (%edi)
    add $4096, %edi
    cmp $SCREEN_END, %edi
    jb 1b
.endif
    # dirty: one dword in each of 16 pages from 0x20000 up
    mov $0x2000, %ax
    mov %ax, %es
    mov $16, %cx
    xor %di, %di
dirty:
    mov %ebx, %es:(%di)
    add $4096, %di
    loop dirty
    # "tick " + 8 hex digits + "\n"
    mov $text, %si
1:  lodsb %cs:(%si), %al
    test %al, %al
    jz 2f
    call put
    jmp 1b
2:  mov $8, %cx
3:  rol $4, %ebx
    mov %bl, %al
    and $15, %al
    cmp $10, %al
    jb 4f
    add $39, %al
4:  add $48, %al
    call put
    loop 3b
    mov $10, %al
    call put
.ifdef SLEEPS
    sti
    hlt
    cli
    jmp next
wake:
    iret
.endif
    # pause: 2000 dummy port reads, a few milliseconds
    mov $2000, %cx
5:  in $0x80, %al
    loop 5b
    jmp next
put:
    push %ax
    mov $0x3fd, %dx
6:  in %dx, %al
    test $0x20, %al
    jz 6b
    pop %ax
    mov $0x3f8, %dx
    out %al, %dx
    ret
text: .asciz "tick "
    .org 0xfff0            # where the processor starts
    ljmp $0xf000, $_start
    .org 0x10000
