// Delays each `pread` of a process by READ_DELAY_NANOSECONDS, as a cloud disk without a page cache would. Load it with
// LD_PRELOAD.
//
// The reads of RocksDB's compactions are not delayed, because they follow a `readahead` of 2 MB.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#ifndef READ_DELAY_NANOSECONDS
#define READ_DELAY_NANOSECONDS 600000
#endif

static ssize_t (*real_pread)(int, void *, size_t, off_t);

__attribute__((constructor)) static void find_real_pread(void) {
    *(void **)&real_pread = dlsym(RTLD_NEXT, "pread");
}

static int is_compaction(void) {
    static __thread char name[16];
    if (!name[0]) {
        pthread_getname_np(pthread_self(), name, sizeof name);
    }
    return strcmp(name, "rocksdb:low") == 0;
}

ssize_t pread(int file, void *buffer, size_t bytes, off_t offset) {
    if (!is_compaction()) {
        const struct timespec delay = {.tv_nsec = READ_DELAY_NANOSECONDS};
        nanosleep(&delay, NULL);
    }
    return real_pread(file, buffer, bytes, offset);
}

ssize_t pread64(int file, void *buffer, size_t bytes, off_t offset) {
    return pread(file, buffer, bytes, offset);
}
