// When preloaded, kills the process at its KILL_AT-th fsync of HDFS's or a node's files, on any
// thread. Unlike a tracer, this works in containers that forbid ptrace.

#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static atomic_int remaining;

__attribute__((constructor)) static void arm(void) {
    remaining = atoi(getenv("KILL_AT"));
    // Spare the daemons that the process starts.
    unsetenv("LD_PRELOAD");
}

int fsync(int fd) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 &&
        (strstr(path, "/hdfs/") || strstr(path, "/cluster/data/") ||
         strstr(path, "/journal-") || strstr(path, "/plan")) &&
        --remaining == 0) {
        raise(SIGKILL);
    }
    return syscall(SYS_fsync, fd);
}
