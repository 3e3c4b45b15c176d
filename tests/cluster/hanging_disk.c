// A disk that hangs, for LD_PRELOAD. While the symbolic link SWITCH exists, syncs wait if the name
// of their file ends with the link's target.

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int hangs(int file) {
    char end[PATH_MAX], path[PATH_MAX], link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t end_bytes = readlink(SWITCH, end, sizeof end);
    ssize_t path_bytes = readlink(link, path, sizeof path);
    return end_bytes > 0 && path_bytes >= end_bytes && !memcmp(path + path_bytes - end_bytes, end, end_bytes);
}

int fdatasync(int file) {
    while (hangs(file)) usleep(10000);
    return syscall(SYS_fdatasync, file);
}
