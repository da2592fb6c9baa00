/* SPDX-License-Identifier: Apache-2.0 */
/* Imitates the supervisor of a container (containerd-shim) in a process of its own. The
 * test program must call fake_shim_run() if it is started under this name. Include this
 * file after cmocka.h. */
#ifndef TESTS_FAKE_SHIM_H
#define TESTS_FAKE_SHIM_H

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#define ID "c0ffee"
enum { CREATED = 1, RUNNING = 2, STOPPED = 3 }; /* the states of the shim protocol */

static void fake_shim_respond(int fd, const void *data, size_t size)
{
    uint8_t m[64] = { 0 };

    m[3] = (uint8_t)size;
    m[7] = 1;
    m[8] = 2; /* a response */
    memcpy(m + 10, data, size);
    if (send(fd, m, size + 10, MSG_NOSIGNAL) != (ssize_t)size + 10)
        _exit(1);
}

static bool request_contains(const char *m, size_t length, const char *what)
{
    return memmem(m, length, what, strlen(what)) != NULL;
}

static void file_create(const char *mark)
{
    close(open(mark, O_CREAT | O_WRONLY, 0600));
}

/* Answers requests, each on its own connection, until a shutdown is requested. */
static int fake_shim_run(uint8_t state, uint8_t code)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0), c;
    struct sockaddr_un at = { .sun_family = AF_UNIX, .sun_path = "socket" };
    char m[4096];

    if (bind(fd, (struct sockaddr *)&at, sizeof at) < 0 || listen(fd, 9) < 0 ||
        write(1, "up", 2) != 2)
        return 1;
    while ((c = accept(fd, NULL, NULL)) >= 0) {
        ssize_t got = recv(c, m, sizeof m, 0);
        size_t n = got > 0 ? (size_t)got : 0;

        if (request_contains(m, n, "State") && state)
            fake_shim_respond(c, (uint8_t[]){ 0x12, 4, 4 << 3, state, 9 << 3, code }, 6);
        else if (request_contains(m, n, "State") ||
                 (request_contains(m, n, "Wait") && !state))
            /* there is no process */
            fake_shim_respond(c, (uint8_t[]){ 0x0a, 2, 1 << 3, 5 }, 4);
        else if (request_contains(m, n, "Wait") && state != STOPPED)
            continue; /* never answer */
        else if (request_contains(m, n, "Wait"))
            fake_shim_respond(c, (uint8_t[]){ 0x12, 2, 1 << 3, code }, 4);
        else
            fake_shim_respond(c, (uint8_t[]){ 0x12, 0 }, 2);
        if (request_contains(m, n, "Forward"))
            file_create("noted");
        else if (request_contains(m, n, "Wait"))
            file_create("told");
        if (request_contains(m, n, "Shutdown"))
            return 0;
        close(c);
    }
    return 1;
}

static char dir[64];
static pid_t fake_shim_pid;

/* The launcher identifies a supervisor by the name of its executable file. */
static int program_copy_as_shim(void)
{
    int self = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    int copy = memfd_create("containerd-shim", MFD_CLOEXEC);

    while (sendfile(copy, self, NULL, INT32_MAX) > 0)
        ;
    return copy;
}

static void fake_shim_start(int state, int code)
{
    char up[2], address[160], state_text[4], code_text[4];
    int said[2];

    assert_int_equal(pipe(said), 0);
    snprintf(address, sizeof address, "TTRPC_ADDRESS=%s/" ID "/socket", dir);
    snprintf(state_text, sizeof state_text, "%d", state);
    snprintf(code_text, sizeof code_text, "%d", code);
    (void)unlink("socket");
    fake_shim_pid = fork();
    if (fake_shim_pid == 0) {
        char *argv[] = { (char[]){ "containerd-shim" },
                         (char[]){ "-id" },
                         (char[]){ ID },
                         state_text,
                         code_text,
                         NULL };

        dup2(said[1], 1);
        putenv(address);
        fexecve(program_copy_as_shim(), argv, environ);
        _exit(1);
    }
    close(said[1]);
    assert_int_equal(read(said[0], up, 2), 2);
    close(said[0]);
}

static void fake_shim_kill(void)
{
    if (fake_shim_pid > 0) {
        kill(fake_shim_pid, SIGKILL);
        waitpid(fake_shim_pid, NULL, 0);
    }
    fake_shim_pid = 0;
}

#endif
