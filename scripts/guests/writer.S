# Firmware guest with a disk: 16-bit real mode, given to QEMU's machine "pc" with -bios. For each count it writes the
# count to its first IDE disk, flushes and dirties 16 pages. It starts from the count stored on its disk. A test can
# read its memory: DONE holds the last count on the disk, and FAULT says where the guest found data missing.
# Between two counts it sleeps until the timer interrupts, so that many such guests cost the host little CPU.
    .code16
    .set COUNT, 0x600
    .set DONE, 0x604
    .set FAULT, 0x608         # 1: on the disk, 2: in memory
    .set BUFFER, 0x1000       # one sector: the count, and a mark behind it
    .set MARK, 0x70637764
    .set RING, 32             # sectors 1 to 32 hold the last counts, sector 0 the last one
    .set TIMER_VECTOR, 8
    .set TICKS, 47727         # of the timer's 1.193182 MHz: 40 ms
    .globl _start
_start:
    cli
    cld
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %ss
    mov $0x7c00, %sp
    call start_timer
    xor %eax, %eax
    call read
    mov BUFFER, %ebx
    cmpl $MARK, BUFFER+4
    je 1f
    xor %ebx, %ebx
1:  mov %ebx, COUNT
    call dirty
next:
    mov COUNT, %ebx
    # check memory: the pages must hold the last count
    mov $0x2000, %ax
    mov %ax, %es
    cmp %ebx, %es:0xf000
    je 1f
    movl $2, FAULT
1:  inc %ebx
    mov %ebx, COUNT
    # check the disk: this count's sector must hold the previous lap's count, or this count after a reset
    mov %ebx, %eax
    and $(RING-1), %eax
    inc %eax
    call read
    cmpl $MARK, BUFFER+4
    jne 2f
    mov BUFFER, %ecx
    cmp %ebx, %ecx
    je 3f
    add $RING, %ecx
    cmp %ebx, %ecx
    je 3f
    jmp 1f
2:  cmp $RING, %ebx
    jbe 3f
1:  movl $1, FAULT
3:  mov %ebx, BUFFER
    movl $MARK, BUFFER+4
    mov %ebx, %eax
    and $(RING-1), %eax
    inc %eax
    call write
    xor %eax, %eax
    call write
    call dirty
    mov %ebx, DONE
    sti
    hlt
    cli
    jmp next

# Unmasks only the timer on the master PIC. The local APIC would otherwise block the PIC's interrupts.
start_timer:
    mov $0x1b, %ecx
    rdmsr
    and $~0x800, %eax
    wrmsr
    movw $tick, TIMER_VECTOR*4
    mov %cs, TIMER_VECTOR*4+2
    mov $0x11, %al
    out %al, $0x20
    mov $TIMER_VECTOR, %al
    out %al, $0x21
    mov $4, %al
    out %al, $0x21
    mov $1, %al
    out %al, $0x21
    mov $0xfe, %al
    out %al, $0x21
    mov $0x34, %al
    out %al, $0x43
    mov $(TICKS & 0xff), %al
    out %al, $0x40
    mov $(TICKS >> 8), %al
    out %al, $0x40
    ret
tick:
    push %ax
    mov $0x20, %al
    out %al, $0x20
    pop %ax
    iret

# One dword in each of 16 pages from 0x20000 up.
dirty:
    mov $0x2000, %ax
    mov %ax, %es
    mov $16, %cx
    xor %di, %di
1:  mov %ebx, %es:(%di)
    add $4096, %di
    loop 1b
    ret

# Sector %eax of the first disk, to and from BUFFER.
read:
    mov $0x20, %cl
    call command
    call data
    mov $BUFFER, %di
    push %es
    push $0
    pop %es
    mov $256, %cx
    mov $0x1f0, %dx
    rep insw
    pop %es
    ret
write:
    mov $0x30, %cl
    call command
    call data
    mov $BUFFER, %si
    mov $256, %cx
    mov $0x1f0, %dx
    rep outsw
    call idle
    mov $0x1f7, %dx
    mov $0xe7, %al            # flush
    out %al, %dx
    jmp idle
command:
    push %eax
    call idle
    mov $0x1f6, %dx
    mov $0xe0, %al
    out %al, %dx
    mov $0x1f2, %dx
    mov $1, %al
    out %al, %dx
    pop %eax
    inc %dx                   # 0x1f3
    out %al, %dx
    inc %dx
    xor %al, %al
    out %al, %dx
    inc %dx
    out %al, %dx
    mov $0x1f7, %dx
    mov %cl, %al
    out %al, %dx
    ret
idle:
    mov $0x1f7, %dx
1:  in %dx, %al
    test $0x80, %al
    jnz 1b
    ret
data:
    mov $0x1f7, %dx
1:  in %dx, %al
    test $0x80, %al
    jnz 1b
    test $0x08, %al
    jz 1b
    ret

    .org 0xfff0               # where the processor starts
    ljmp $0xf000, $_start
    .org 0x10000
