/* floor: does only the socket and file work that no broker can avoid, and prints the server's CPU time in seconds.
 *
 *   floor produce FILE BYTES BATCH   reads each batch from a socket, appends it to FILE, and sends a short response
 *   floor consume FILE BYTES BATCH   reads a short request, and responds with the next batch of FILE by sendfile
 *   floor small FILE PARTITIONS      stores 200 records per second on 3 replicas, and sends each to 3 consumers whose
 *                                    fetches list PARTITIONS partitions; prints the time per record
 *
 * The server does not parse, checksum, index or flush anything. The client is a child process on the loopback interface.
 * FILE stays, so that the caller can measure its write-back.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define MAX_BATCH 1000000L
#define SHORT 64L /* approximate size of a Produce response or a Fetch request */

#define RECORD 1070L            /* a batch with one record of 1,000 bytes */
#define RECORDS 1000
#define INTERVAL_US 5000
#define FOLLOWERS 2
#define GROUPS 3
#define REQUESTED_PARTITION 33L /* size of a partition in a Fetch request, version 16 */
#define RETURNED_PARTITION 37L  /* size of an idle partition in the response */

static char buffer[MAX_BATCH];
static long batch_bytes;

static void check(int ok, const char *what) {
    if (ok) return;
    perror(what);
    exit(1);
}

static double cpu_seconds(void) {
    struct timespec t;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static void receive(int socket, long size) { check(recv(socket, buffer, (size_t)size, MSG_WAITALL) == size, "recv"); }

static void put(int descriptor, long size) { check(write(descriptor, buffer, (size_t)size) == size, "write"); }

static void disable_nagle(int socket) {
    check(!setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)), "setsockopt");
}

/* Like a real producer, sends without waiting for responses. */
static void run_producer(int socket, long batches) {
    long unread = batches * SHORT;
    for (long i = 0; i < batches; i++) {
        put(socket, batch_bytes);
        long got = recv(socket, buffer, sizeof buffer, MSG_DONTWAIT);
        if (got > 0) unread -= got;
    }
    for (; unread > 0; unread -= MAX_BATCH) receive(socket, unread < MAX_BATCH ? unread : MAX_BATCH);
}

static void run_consumer(int socket, long batches) {
    for (long i = 0; i < batches; i++) {
        put(socket, SHORT);
        receive(socket, batch_bytes);
    }
}

static void serve_produce(int socket, int file) {
    receive(socket, batch_bytes);
    put(file, batch_bytes);
    put(socket, SHORT);
}

static void serve_fetch(int socket, int file) {
    receive(socket, SHORT);
    check(sendfile(socket, file, NULL, batch_bytes) == batch_bytes, "sendfile");
}

static void run_small_clients(int socket, long partitions) {
    for (int i = 0; i < RECORDS; i++) {
        for (int group = 0; group < GROUPS; group++) put(socket, SHORT + partitions * REQUESTED_PARTITION);
        usleep(INTERVAL_US);
        put(socket, SHORT + RECORD);
        receive(socket, SHORT);
        for (int group = 0; group < GROUPS; group++) receive(socket, SHORT + RECORD + partitions * RETURNED_PARTITION);
    }
}

/* One thread does the work of the leader and of its followers, so it sleeps only while it waits for clients. */
static void serve_record(int socket, int file, int leader, int follower, long partitions) {
    for (int group = 0; group < GROUPS; group++) receive(socket, SHORT + partitions * REQUESTED_PARTITION);
    receive(socket, SHORT + RECORD);
    put(file, RECORD);
    for (int i = 0; i < FOLLOWERS; i++) {
        put(leader, SHORT + RECORD);
        receive(follower, SHORT + RECORD);
        put(file, RECORD);
        put(follower, SHORT);
        receive(leader, SHORT);
    }
    put(socket, SHORT);
    for (int group = 0; group < GROUPS; group++) put(socket, SHORT + RECORD + partitions * RETURNED_PARTITION);
}

static void connect_pair(int *client_end, int *server_end) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct sockaddr *name = (struct sockaddr *)&address;
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0), client = socket(AF_INET, SOCK_STREAM, 0);
    check(!bind(listener, name, length) && !listen(listener, 1) && !getsockname(listener, name, &length), "listen");
    check(!connect(client, name, length), "connect");
    int server = accept(listener, NULL, NULL);
    disable_nagle(client);
    disable_nagle(server);
    *client_end = client;
    *server_end = server;
}

int main(int argc, char **argv) {
    const char *mode = argc >= 4 ? argv[1] : "";
    long amount = argc >= 4 ? atol(argv[3]) : 0;
    batch_bytes = argc == 5 ? atol(argv[4]) : 0;
    long batches = batch_bytes >= RECORD && batch_bytes <= MAX_BATCH ? amount / batch_bytes : 0;
    int is_produce = !strcmp(mode, "produce"), is_consume = !strcmp(mode, "consume"), is_small = !strcmp(mode, "small");
    if (!(is_small ? amount > 0 && amount <= 20000 : (is_produce || is_consume) && batches > 0))
        return fprintf(stderr, "usage: floor produce|consume FILE BYTES BATCH (%ld to %ld bytes)\n"
                               "       floor small FILE PARTITIONS (at most 20000)\n", RECORD, MAX_BATCH), 2;
    int client, server, follower, leader;
    connect_pair(&client, &server);
    connect_pair(&follower, &leader);

    int file = open(argv[2], O_RDWR | O_CREAT | O_EXCL, 0600);
    check(file >= 0, argv[2]);
    if (is_consume) {
        for (long i = 0; i < batches; i++) put(file, batch_bytes);
        check(!fsync(file), "fsync");
        lseek(file, 0, SEEK_SET);
    }

    pid_t child = fork();
    check(child >= 0, "fork");
    close(child ? client : server);
    memset(buffer, 'x', sizeof buffer);
    if (!child) {
        if (is_small) run_small_clients(client, amount);
        else (is_produce ? run_producer : run_consumer)(client, batches);
        return 0;
    }
    double before = cpu_seconds();
    if (is_small) for (int i = 0; i < RECORDS; i++) serve_record(server, file, leader, follower, amount);
    else for (long i = 0; i < batches; i++) (is_produce ? serve_produce : serve_fetch)(server, file);
    printf("%.9f\n", (cpu_seconds() - before) / (is_small ? RECORDS : 1));
    int status;
    return wait(&status) < 0 || status;
}
