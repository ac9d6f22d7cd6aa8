// A volatile write cache. Reads see every write, but the image gets only the blocks that are flushed, and a random share of
// the others. Killing the process therefore leaves the image as a power cut leaves a disk, with torn and reordered writes.
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096 };

static struct {
    int image, survival_percent;
    unsigned seed;
    // A private mapping of the image, with all writes.
    char *content;
    size_t bytes;
    // Writes are numbered from 1. For each block, its oldest unflushed write, or 0.
    unsigned long last_write, *dirty_since;
    // The blocks that have an unflushed write.
    size_t *dirty, dirty_count;
    pthread_mutex_t lock;
} cache = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void cache_open(int image, int survival_percent, unsigned seed) {
    cache.image = image;
    cache.survival_percent = survival_percent;
    cache.seed = seed;
    cache.bytes = lseek(image, 0, SEEK_END);
    cache.content = mmap(NULL, cache.bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_NORESERVE, image, 0);
    cache.dirty_since = calloc(cache.bytes / BLOCK_BYTES, sizeof *cache.dirty_since);
    cache.dirty = calloc(cache.bytes / BLOCK_BYTES, sizeof *cache.dirty);
    if (cache.bytes % BLOCK_BYTES || cache.content == MAP_FAILED || !cache.dirty_since || !cache.dirty) abort();
}

static void persist(size_t block) {
    off_t at = block * BLOCK_BYTES;
    if (pwrite(cache.image, cache.content + at, BLOCK_BYTES, at) != BLOCK_BYTES) abort();
}

static int cache_read(char *data, size_t size, off_t at) {
    if (at + size > cache.bytes) return -EIO;
    pthread_mutex_lock(&cache.lock);
    memcpy(data, cache.content + at, size);
    pthread_mutex_unlock(&cache.lock);
    return size;
}

static int cache_write(const char *data, size_t size, off_t at) {
    if (at + size > cache.bytes) return -EIO;
    pthread_mutex_lock(&cache.lock);
    memcpy(cache.content + at, data, size);
    cache.last_write++;
    for (size_t block = at / BLOCK_BYTES; block * BLOCK_BYTES < at + size; block++) {
        if (!cache.dirty_since[block]) {
            cache.dirty_since[block] = cache.last_write;
            cache.dirty[cache.dirty_count++] = block;
        }
        if (rand_r(&cache.seed) % 100 < cache.survival_percent) persist(block);
    }
    pthread_mutex_unlock(&cache.lock);
    return size;
}

static unsigned long cache_last_write(void) {
    pthread_mutex_lock(&cache.lock);
    unsigned long last_write = cache.last_write;
    pthread_mutex_unlock(&cache.lock);
    return last_write;
}

// Persists the writes up to `last_write`. A flush does not cover the writes that complete after it has begun.
static void cache_flush(unsigned long last_write) {
    pthread_mutex_lock(&cache.lock);
    size_t remaining = 0;
    for (size_t i = 0; i < cache.dirty_count; i++) {
        size_t block = cache.dirty[i];
        if (cache.dirty_since[block] > last_write) {
            cache.dirty[remaining++] = block;
        } else {
            persist(block);
            cache.dirty_since[block] = 0;
        }
    }
    cache.dirty_count = remaining;
    pthread_mutex_unlock(&cache.lock);
}
