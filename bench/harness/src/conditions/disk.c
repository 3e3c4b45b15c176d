// A disk that is slow, hangs, fails or is full, for LD_PRELOAD on 64-bit Linux. It affects only the
// files below $DISK_DIRECTORY. The file $DISK_STATE holds a `struct state`, which disk.rs reads and
// changes while the process runs.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// The fields are in the order of `Field` in disk.rs.
struct state {
    _Atomic uint64_t sync_us, read_us, is_broken;
    // While `is_limited`, the files may grow by `free_bytes` from `used_bytes`. The library
    // measures `used_bytes` if it is 0.
    _Atomic uint64_t is_limited, free_bytes, used_bytes;
    _Atomic uint64_t delayed_syncs, delayed_reads, refused_writes;
    // Syncs are delayed only if the name of their file ends with this text.
    char suffix[16];
};

// The constructors of other libraries may run first. They find a disk without faults.
static struct state faultless, *state = &faultless;
static const char *directory;

static bool is_inside(const char *path) {
    size_t bytes = strlen(directory);
    return !strncmp(path, directory, bytes) && (path[bytes] == '/' || !path[bytes]);
}

static bool is_affected(int file, const char *suffix) {
    char link[32], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t bytes = readlink(link, path, sizeof path - 1);
    if (bytes < 0) return false;
    path[bytes] = 0;
    return is_inside(path) && !strcmp(path + bytes - strlen(suffix), suffix);
}

// -- delays ---------------------------------------------------------------------------------------

static uint64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000ull + now.tv_nsec / 1000;
}

// Reads `time_us` again every 10 ms, so that a call that hangs can be released.
static void delay(int file, const char *suffix, _Atomic uint64_t *time_us, _Atomic uint64_t *count) {
    if (!*time_us || !is_affected(file, suffix)) return;
    ++*count;
    for (uint64_t began = now_us(), waited = 0, time; waited < (time = *time_us); waited = now_us() - began) {
        usleep(time - waited < 10000 ? time - waited : 10000);
    }
}

static int sync_with(long call, int file) {
    delay(file, state->suffix, &state->sync_us, &state->delayed_syncs);
    if (!state->is_broken || !is_affected(file, "")) return syscall(call, file);
    errno = EIO;
    return -1;
}

int fsync(int file) { return sync_with(SYS_fsync, file); }
int fdatasync(int file) { return sync_with(SYS_fdatasync, file); }

// The ranges that this thread has read ahead, by file descriptor. A compaction pays once for each
// range, as on a real disk, and not for each block.
#define RANGES 256
static _Thread_local struct range { int file; off_t from, to; } ahead[RANGES];

ssize_t readahead(int file, off_t offset, size_t bytes) {
    delay(file, "", &state->read_us, &state->delayed_reads);
    ahead[(unsigned)file % RANGES] = (struct range){file, offset, offset + bytes};
    return syscall(SYS_readahead, file, offset, bytes);
}

ssize_t pread(int file, void *buffer, size_t bytes, off_t offset) {
    struct range *range = &ahead[(unsigned)file % RANGES];
    if (range->file == file && range->from <= offset && offset + (off_t)bytes <= range->to) {
        range->from = offset + bytes;
    } else {
        delay(file, "", &state->read_us, &state->delayed_reads);
    }
    return syscall(SYS_pread64, file, buffer, bytes, offset);
}
ssize_t pread64(int, void *, size_t, off_t) __attribute__((alias("pread")));

// -- space ----------------------------------------------------------------------------------------

static _Thread_local uint64_t counted_bytes;

static int count_file(const char *path, const struct stat *status, int kind) {
    (void)path;
    if (kind != FTW_NS) counted_bytes += status->st_blocks * 512;
    return 0;
}

// Writes take space, and deleted files give it back.
static uint64_t free_bytes(void) {
    counted_bytes = 0;
    ftw(directory, count_file, 4);
    uint64_t unmeasured = 0;
    atomic_compare_exchange_strong(&state->used_bytes, &unmeasured, counted_bytes);
    uint64_t capacity = state->used_bytes + state->free_bytes;
    return capacity > counted_bytes ? capacity - counted_bytes : 0;
}

// Returns true, and sets errno, if the file cannot grow as needed. The offset -1 is the file's end.
static bool lacks_space(int file, off_t offset, size_t bytes) {
    struct stat status;
    if (!state->is_limited || !is_affected(file, "") || fstat(file, &status)) return false;
    off_t growth = (offset < 0 ? status.st_size : offset) + (off_t)bytes - status.st_blocks * 512;
    if (growth <= 0 || (uint64_t)growth <= free_bytes()) return false;
    ++state->refused_writes;
    errno = ENOSPC;
    return true;
}

ssize_t write(int file, const void *buffer, size_t bytes) {
    return lacks_space(file, -1, bytes) ? -1 : syscall(SYS_write, file, buffer, bytes);
}

ssize_t pwrite(int file, const void *buffer, size_t bytes, off_t offset) {
    return lacks_space(file, offset, bytes) ? -1 : syscall(SYS_pwrite64, file, buffer, bytes, offset);
}
ssize_t pwrite64(int, const void *, size_t, off_t) __attribute__((alias("pwrite")));

int fallocate(int file, int mode, off_t offset, off_t bytes) {
    bool grows = !(mode & FALLOC_FL_PUNCH_HOLE);
    return grows && lacks_space(file, offset, bytes) ? -1 : syscall(SYS_fallocate, file, mode, offset, bytes);
}
int fallocate64(int, int, off_t, off_t) __attribute__((alias("fallocate")));

// -- system calls that bypass the C library -------------------------------------------------------
// The crate rustix makes its system calls itself. A seccomp filter turns two of them into SIGSYS,
// unless their fifth argument is PASS. The kernel ignores that argument in both.

#define PASS 0x50415353L

#if defined(__x86_64__)
#define ARGUMENTS(m) {m.gregs[REG_RDI], m.gregs[REG_RSI], m.gregs[REG_RDX], m.gregs[REG_R10], 0, m.gregs[REG_R9]}
#define RESULT(m) m.gregs[REG_RAX]
#elif defined(__aarch64__)
#define ARGUMENTS(m) {m.regs[0], m.regs[1], m.regs[2], m.regs[3], 0, m.regs[5]}
#define RESULT(m) m.regs[0]
#endif

static long trapped_statfs(const char *path, struct statfs *disk) {
    char real[PATH_MAX];
    if (syscall(SYS_statfs, path, disk, 0, 0, PASS)) return -errno;
    if (state->is_limited && realpath(path, real) && is_inside(real)) {
        disk->f_bavail = disk->f_bfree = free_bytes() / disk->f_frsize;
    }
    return 0;
}

// While reads are slow, the page cache counts as empty.
static long trapped_preadv2(int file, long buffers, long count, off_t offset, int flags) {
    if (flags & RWF_NOWAIT && state->read_us && is_affected(file, "")) return -EAGAIN;
    delay(file, "", &state->read_us, &state->delayed_reads);
    long bytes = syscall(SYS_preadv2, file, buffers, count, offset, PASS, flags);
    return bytes < 0 ? -errno : bytes;
}

static void on_trap(int signal, siginfo_t *call, void *context) {
    (void)signal;
    ucontext_t *thread = context;
    long given[] = ARGUMENTS(thread->uc_mcontext);
    int error = errno;
    RESULT(thread->uc_mcontext) = call->si_syscall == SYS_statfs
        ? trapped_statfs((const char *)given[0], (struct statfs *)given[1])
        : trapped_preadv2(given[0], given[1], given[2], given[3], given[5]);
    errno = error;
}

static void require(bool is_done, const char *action) {
    if (is_done) return;
    perror(action);
    _exit(1);
}

__attribute__((constructor)) static void start(void) {
    directory = getenv("DISK_DIRECTORY");
    const char *path = getenv("DISK_STATE");
    require(directory && path, "cannot read DISK_DIRECTORY and DISK_STATE");
    int file = open(path, O_RDWR);
    void *shared = mmap(NULL, sizeof *state, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(shared != MAP_FAILED && !close(file), "cannot map DISK_STATE");
    state = shared;

    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_statfs, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_preadv2, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[4])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, PASS, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    struct sigaction action = {.sa_sigaction = on_trap, .sa_flags = SA_SIGINFO};
    require(!sigaction(SIGSYS, &action, NULL) && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) &&
                !prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter),
            "cannot install the seccomp filter");
}
