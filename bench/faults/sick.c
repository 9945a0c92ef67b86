/* Preloaded into a server by sick_faults.py, which switches its faults on through the mapped file SICK_FILE. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

enum { WELL, HANGING_SYNC, SLOW_SYNC, BLOCKED_WRITES, SILENT, DELAYED_SYNC };
enum { FILE_BYTES = 8192, SLOW_SYNC_S = 2 };

/* The fault, then the inodes of the silent sockets, ended by 0, or the delay of a sync in microseconds. */
static uint64_t well[2];
static volatile uint64_t *shared = well;

__attribute__((constructor)) static void map_file(void) {
    shared = mmap(NULL, FILE_BYTES, PROT_READ, MAP_SHARED, open(getenv("SICK_FILE"), O_RDONLY), 0);
    if (shared == MAP_FAILED) abort();
}

static void before_sync(void) {
    if (*shared == SLOW_SYNC) sleep(SLOW_SYNC_S);
    if (*shared == DELAYED_SYNC) usleep(shared[1]);
    while (*shared == HANGING_SYNC || *shared == BLOCKED_WRITES) sleep(1);
}

static int is_silent(int fd) {
    struct stat about;
    if (*shared != SILENT || fstat(fd, &about) || !S_ISSOCK(about.st_mode)) return 0;
    for (volatile uint64_t *inode = shared + 1; *inode; inode++)
        if (*inode == about.st_ino) return 1;
    return 0;
}

/* Blocks for files other than the log. True if the data is to be dropped. */
static int before_write(int fd) {
    struct stat about;
    while (*shared == BLOCKED_WRITES && fd > 2 && !fstat(fd, &about) && S_ISREG(about.st_mode)) sleep(1);
    return is_silent(fd);
}

static ssize_t after_read(int fd, ssize_t got) {
    if (got <= 0 || !is_silent(fd)) return got;
    errno = EAGAIN;
    return -1;
}

static ssize_t total(const struct iovec *parts, size_t count) {
    ssize_t size = 0;
    while (count--) size += parts[count].iov_len;
    return size;
}

#define REAL(name) ({ static typeof(name) *real; real ? real : (real = dlsym(RTLD_NEXT, #name)); })

int fsync(int fd) { before_sync(); return REAL(fsync)(fd); }
int fdatasync(int fd) { before_sync(); return REAL(fdatasync)(fd); }
ssize_t read(int fd, void *to, size_t n) { return after_read(fd, REAL(read)(fd, to, n)); }
ssize_t recv(int fd, void *to, size_t n, int flags) { return after_read(fd, REAL(recv)(fd, to, n, flags)); }
ssize_t recvmsg(int fd, struct msghdr *to, int flags) { return after_read(fd, REAL(recvmsg)(fd, to, flags)); }
ssize_t write(int fd, const void *data, size_t n) { return before_write(fd) ? (ssize_t)n : REAL(write)(fd, data, n); }

ssize_t writev(int fd, const struct iovec *parts, int n) {
    return before_write(fd) ? total(parts, n) : REAL(writev)(fd, parts, n);
}

ssize_t send(int fd, const void *data, size_t n, int flags) {
    return is_silent(fd) ? (ssize_t)n : REAL(send)(fd, data, n, flags);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    return is_silent(fd) ? total(message->msg_iov, message->msg_iovlen) : REAL(sendmsg)(fd, message, flags);
}
