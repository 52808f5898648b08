/* Loaded into agents by preload.rs: a wall clock that is off, syncs that take long, a crash around a sync or a rename. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* Not in the shims and tasks that inherit the environment. */
static int is_agent;
static atomic_long changes;

__attribute__((constructor)) static void start(int argc, char **argv) {
    is_agent = argc > 1 && strcmp(argv[1], "agent") == 0;
}

static long number_in(const char *variable) {
    char text[32] = {0};
    const char *path = getenv(variable);
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return 0;
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atol(text) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) now->tv_sec += number_in("PANNIER_TEST_CLOCK");
    return result;
}

/* N: before the Nth change that is made while a number is set; -N: after it. */
static long begin(void) {
    long crash = is_agent ? number_in("PANNIER_TEST_CRASH") : 0;
    if (!crash) return 0;
    long ordinal = atomic_fetch_add(&changes, 1) + 1;
    if (crash == ordinal) raise(SIGKILL);
    return crash == -ordinal;
}

static int end(long is_last, int result) {
    /* The test may have called the crash off during a slow sync. */
    if (is_last && number_in("PANNIER_TEST_CRASH")) raise(SIGKILL);
    return result;
}

static void delay(void) {
    long milliseconds = is_agent ? number_in("PANNIER_TEST_SYNC_DELAY") : 0;
    if (milliseconds > 0) usleep(milliseconds * 1000);
}

int fsync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fsync");
    long is_last = begin();
    delay();
    return end(is_last, real(file));
}

int fdatasync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fdatasync");
    long is_last = begin();
    delay();
    return end(is_last, real(file));
}

int rename(const char *from, const char *to) {
    static int (*real)(const char *, const char *);
    if (!real) real = dlsym(RTLD_NEXT, "rename");
    long is_last = begin();
    return end(is_last, real(from, to));
}
