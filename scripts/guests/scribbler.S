# Firmware guest (-bios) that never converges on a slow link: it fills 512 KiB with new random numbers, again and again.
    .code16
    .globl _start
_start:
    cli
    mov $1, %eax
lap:
    mov $0x1000, %bx
segment:
    mov %bx, %es
    xor %di, %di
1:  imul $1664525, %eax       # a linear congruential generator, so that no codec helps
    add $1013904223, %eax
    stosl
    test %di, %di
    jnz 1b
    add $0x1000, %bx
    cmp $0x9000, %bx
    jb segment
    jmp lap

    .org 0xfff0
    ljmp $0xf000, $_start
    .org 0x10000
