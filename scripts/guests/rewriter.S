# Firmware guest (-bios) that rewrites and checks its memory. It needs no more of KVM than real mode, so it also runs
# where Linux does not boot, such as under a paravirtual KVM.
#
# It stamps the first and the last word of PAGES pages, then prints "tick N" (eight hex digits) on COM1,
# TICKS_PER_SEC times a second. For each tick it checks and stamps PAGES_PER_TICK pages again, and prints "BAD page"
# for a stale one.
# It registers both kvmclock records as Linux does, so that KVM itself writes to the guest's memory,
# and prints "kvmclock" once KVM has filled them in. NO_KVMCLOCK leaves that out, for TCG.
# With DISK_BLOCKS, on the machine "pc", each tick also checks and stamps one of that many 4 KiB blocks of the first
# IDE disk, and prints "BAD block" for a stale one.
# With REBOOTABLE too, it obeys the power button, and counts on from the highest tick on its disk, which it prints as
# "boot N". A tick is printed after its write, so it never repeats, even across power cuts.
    .set FIRST_PAGE, 0x100000
    .set END, FIRST_PAGE + PAGES * 4096
    .set STAMP_STEP, 0x9e3779b1
    .set COM1, 0x3f8
    .set APIC_END_OF_INTERRUPT, 0xfee000b0
    .set APIC_ENABLE, 0xfee000f0
    .set APIC_TIMER_MODE, 0xfee00320
    .set APIC_TIMER_PERIOD, 0xfee00380
    .set APIC_TIMER_DIVIDER, 0xfee003e0
    .set PM, 0x600                # ACPI's registers: status at +0, enable at +2, control at +4
    .set PM_PCI_CONFIG, 0x80000b00
    .set BUTTON, 0x100
    .set TIMER_VECTOR, 0x20
    .set TICK_NS, 1000000000 / TICKS_PER_SEC
    .set MSR_KVM_WALL_CLOCK, 0x4b564d00
    .set MSR_KVM_SYSTEM_TIME, 0x4b564d01
    # The counter is in memory, so that a stale page shows as a repeated tick. Each record has a page to itself.
    .set TICKS, 0x1000
    .set WALL_CLOCK, 0x2000
    .set SYSTEM_TIME, 0x3000

    .macro say text
    mov $\text, %si
    call print
    .endm

    .macro port_write port, value, register
    mov $\port, %dx
    mov $\value, \register
    out \register, %dx
    .endm

    .code16
    .globl _start
_start:
    cli
    xor %ax, %ax
    mov %ax, %ss
    mov $0x7c00, %sp
    # Unreal mode: a brief switch to protected mode leaves DS with a limit of 4 GiB.
    lgdtl %cs:gdt_pointer
    mov %cr0, %eax
    and $0x9fffffff, %eax     # caches on
    or $1, %al
    mov %eax, %cr0
    mov $8, %bx
    mov %bx, %ds
    and $0xfe, %al
    mov %eax, %cr0
    xor %bx, %bx
    mov %bx, %ds

    .ifndef NO_KVMCLOCK
    xor %edx, %edx
    mov $MSR_KVM_WALL_CLOCK, %ecx
    mov $WALL_CLOCK, %eax
    wrmsr
    mov $MSR_KVM_SYSTEM_TIME, %ecx
    mov $SYSTEM_TIME + 1, %eax    # bit 0 enables it
    wrmsr
    .endif

    # The guest halts between ticks, and a timer wakes it.
    # It uses the local APIC timer, because with KVM's PIT the guest got no interrupts after a migration.
    mov $0xff, %al            # masks the PIC, and with it the PIT
    out %al, $0x21
    movw $timer, TIMER_VECTOR * 4
    movw $0xf000, TIMER_VECTOR * 4 + 2
    addr32 movl $0x1ff, APIC_ENABLE
    addr32 movl $0xb, APIC_TIMER_DIVIDER      # by 1
    addr32 movl $0x20000 + TIMER_VECTOR, APIC_TIMER_MODE   # periodic
    addr32 movl $TICK_NS, APIC_TIMER_PERIOD

    # EDI is the next page. In the present lap a page holds its own address plus EBP.
    mov $FIRST_PAGE, %edi
fill:
    mov %edi, (%edi)
    mov %edi, 4092(%edi)
    add $4096, %edi
    cmp $END, %edi
    jb fill
    mov $FIRST_PAGE, %edi
    xor %ebp, %ebp

    .ifndef NO_KVMCLOCK
    # KVM increments the version at the start of a record when it writes the record.
1:  sti
    hlt
    cli
    cmpl $0, WALL_CLOCK
    je 1b
    cmpl $0, SYSTEM_TIME
    je 1b
    say clock_text
    .endif

    .ifdef REBOOTABLE
    # No BIOS has given ACPI's registers an address.
    port_write 0xcf8, PM_PCI_CONFIG + 0x40, %eax
    port_write 0xcfc, PM + 1, %eax
    port_write 0xcf8, PM_PCI_CONFIG + 0x80, %eax
    port_write 0xcfc, 1, %al
    port_write PM + 2, BUTTON, %ax

    xor %esi, %esi            # the highest tick so far
    movl $DISK_BLOCKS, TICKS
1:  mov $0x20, %cl            # read
    call start_transfer
2:  in %dx, %eax
    loop 2b
    cmp %eax, %esi
    cmovb %eax, %esi
    decl TICKS
    jnz 1b
    mov %esi, TICKS
    say boot_text
    call print_ticks
    .endif

tick:
    mov $PAGES_PER_TICK, %ecx
    jecxz count
page:
    lea (%edi, %ebp), %ebx
    cmp %ebx, (%edi)
    jne 1f
    cmp %ebx, 4092(%edi)
    je 2f
1:  say bad_text
2:  add $STAMP_STEP, %ebx
    mov %ebx, (%edi)
    mov %ebx, 4092(%edi)
    add $4096, %edi
    cmp $END, %edi
    jb 3f
    mov $FIRST_PAGE, %edi
    add $STAMP_STEP, %ebp
3:  dec %ecx
    jnz page

count:
    incl TICKS
    .ifdef DISK_BLOCKS
    call stamp_block
    .endif
    say tick_text
    call print_ticks
    .ifdef REBOOTABLE
    mov $PM, %dx
    in %dx, %ax
    test $BUTTON, %ax
    jz 1f
    port_write PM + 4, 0x2000, %ax    # sleep state 0 is "off"
    jmp .
    .endif
1:  sti
    hlt
    cli
    jmp tick

print_ticks:
    mov TICKS, %ebx
    mov $8, %cx
1:  rol $4, %ebx
    mov %bx, %si
    and $15, %si
    mov %cs:digits(%si), %al
    call put
    loop 1b
    mov $10, %al
    jmp put

timer:
    addr32 movl $0, APIC_END_OF_INTERRUPT
    iret

    .ifdef DISK_BLOCKS
# The block of this tick must hold the tick of the lap before, in each word of its first sector.
stamp_block:
    mov $0x20, %cl            # read
    call start_transfer
    mov TICKS, %ebx
1:  in %dx, %eax
    loop 1b
    sub $DISK_BLOCKS, %ebx
    jbe 2f
    cmp %eax, %ebx
    je 2f
    say block_text
2:  mov $0x30, %cl            # write
    call start_transfer
    mov TICKS, %eax
3:  out %eax, %dx
    loop 3b
    jmp await_disk

# Sends the command CL for this tick's sector. Returns the data port in DX, and the number of words in CX.
start_transfer:
    mov TICKS, %eax
    xor %edx, %edx
    mov $DISK_BLOCKS, %ebx
    div %ebx
    lea 0xe0000000(, %edx, 8), %ebx   # the first drive, by LBA
    mov $0x1f2, %dx
    mov $1, %al
    out %al, %dx
    .rept 4
    inc %dx
    mov %bl, %al
    out %al, %dx
    shr $8, %ebx
    .endr
    inc %dx
    mov %cl, %al
    out %al, %dx
await_disk:
    mov $0x1f7, %dx
1:  in %dx, %al
    test $0x80, %al
    jnz 1b
    mov $0x1f0, %dx
    mov $128, %cx
    ret
block_text: .asciz "BAD block\n"
    .endif

# Prints the text at CS:SI.
print:
    lodsb %cs:(%si), %al
    test %al, %al
    jz 1f
    call put
    jmp print
1:  ret

# Prints AL once the transmitter is free.
put:
    mov %al, %ah
    mov $COM1 + 5, %dx
1:  in %dx, %al
    test $0x20, %al
    jz 1b
    mov %ah, %al
    mov $COM1, %dx
    out %al, %dx
    ret

digits: .ascii "0123456789abcdef"
tick_text: .asciz "tick "
boot_text: .asciz "boot "
clock_text: .asciz "kvmclock\n"
bad_text: .asciz "BAD page\n"
    .align 8
gdt:
    .quad 0, 0x008f93000000ffff
gdt_pointer:
    .word 15
    .long 0xf0000 + gdt
    .org 0xfff0            # where the processor starts
    ljmp $0xf000, $_start
    .org 0x10000
