/* Preloaded into a node, this library makes each sync wait first. The target of the symbolic link that
   SLOW_SYNCS_LINK names is the wait in milliseconds. Without that link there is no wait. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int sync_slowly(long call, int file) {
    char milliseconds[16] = {0};
    const char *link = getenv("SLOW_SYNCS_LINK");
    if (link != NULL && readlink(link, milliseconds, sizeof milliseconds - 1) > 0) {
        long wait = atol(milliseconds);
        nanosleep(&(struct timespec){wait / 1000, wait % 1000 * 1000000}, NULL);
    }
    return syscall(call, file);
}

int fsync(int file) { return sync_slowly(SYS_fsync, file); }

int fdatasync(int file) { return sync_slowly(SYS_fdatasync, file); }
