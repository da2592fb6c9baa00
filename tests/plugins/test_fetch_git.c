/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the tunnel of fetch-git, and which downloads get the agent's variables. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../../plugins/fetch-git/tunnel.h"
#include "mock_host.h"
#include "nomad/fetch.h"

extern const struct nomad_plugin nomad_plugin;

struct settings {
    const char *user, *known_hosts_file;
    nomad_strings endpoints, namespaces;
};

static char connected[300]; /* the last URL that the tunnel has requested */

static int tunnel_on_connect(void *arg, const struct nomad_http_request *request,
                             struct nomad_http_response *response)
{
    (void)arg;
    (void)response;
    snprintf(connected, sizeof connected, "%s", request->url);
    return -ECONNREFUSED;
}

static void agent_variable_set(const char *name, const char *value)
{
    assert_int_equal(setenv(name, value, 1), 0);
}

/* The agent's variables make git replace the source, so its connection shows whether git
 * has got them. */
static void credentials_need_a_listed_namespace_and_host(void **state)
{
    static const struct {
        const char *job_ns, *source, *replacement, *connected;
    } cases[] = {
        { "team", "https://git.test/a", "https://two.test/", "https://two.test:443" },
        { "team", "https://me@git.test/a", "https://two.test/", "https://two.test:443" },
        { "team", "https://a:b@git.test/a", "https://two.test/", "https://two.test:443" },
        { "team", "https://x.test#@git.test/", "https://two.test/",
          "https://x.test:443" },
        { "other", "https://git.test/a", "https://two.test/", "https://git.test:443" },
        { "team", "https://evil.test/a", "https://two.test/", "https://evil.test:443" },
        { "team", "https://git.test:8/a", "https://two.test/", "https://git.test:8" },
        { "team", "http://git.test/a", "https://two.test/", "http://git.test:80" },
        /* These stand for redirects and submodules. */
        { "team", "https://git.test/a", "https://evil.test/", "" },
        { "team", "https://git.test/a", "http://git.test/", "" },
        { "team", "https://git.test/a", "git://evil.test/", "" },
    };
    const char *endpoints[] = { "https://git.test", "https://two.test",
                                "http://git.test" };
    const char *namespaces[] = { "team" };
    const struct settings settings = {
        "nobody", "", { 3, endpoints }, { 1, namespaces }
    };
    const struct nomad_fetch *ops = nomad_plugin.ops;
    struct nomad_mock *mock;

    (void)state;
    if (access("/usr/bin/git", X_OK) < 0)
        skip();
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    nomad_mock_http(mock, tunnel_on_connect, NULL);
    unsetenv("TMPDIR"); /* the user of git must be able to enter the folder */
    agent_variable_set("GIT_CONFIG_COUNT", "1");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct nomad_fetch_result result = { .size = sizeof result };
        const struct nomad_fetch_request request = { .size = sizeof request,
                                                     .url = cases[i].source,
                                                     .dest = "/nonexistent",
                                                     .job_ns = cases[i].job_ns };
        char key[100];

        snprintf(key, sizeof key, "url.%s.insteadOf", cases[i].replacement);
        agent_variable_set("GIT_CONFIG_KEY_0", key);
        agent_variable_set("GIT_CONFIG_VALUE_0", cases[i].source);
        connected[0] = '\0';
        assert_true(ops->fetch(nomad_mock_instance(mock), &request, &result) < 0);
        if (strcmp(connected, cases[i].connected) != 0)
            fail_msg("case %zu has connected to \"%s\": %s", i, connected,
                     nomad_mock_reason(mock));
    }
    nomad_mock_free(mock);
}

/* Returns a connection that has sent `size` bytes. */
static int tunnel_dial(const struct git_tunnel *tunnel, const char *data, size_t size)
{
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_port = htons((uint16_t)tunnel->port),
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_return_code(connect(fd, (struct sockaddr *)&address, sizeof address), errno);
    assert_int_equal(write(fd, data, size), size);
    return fd;
}

static void strangers_cannot_fill_the_tunnel(void **state)
{
    const struct settings settings = { .user = "nobody", .known_hosts_file = "" };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    int strangers[TUNNEL_LINKS_MAX], git, length;
    struct git_tunnel tunnel;
    char request[200];

    (void)state;
    nomad_mock_http(mock, tunnel_on_connect, NULL);
    assert_int_equal(tunnel_open(&tunnel, nomad_mock_instance(mock), NULL), 0);
    for (size_t i = 0; i < TUNNEL_LINKS_MAX; i++) {
        strangers[i] = tunnel_dial(&tunnel, "x", 1);
        assert_int_equal(tunnel_serve(&tunnel, -1, 10000), 0);
    }
    length = snprintf(request, sizeof request, "\4\1\1\1....%s-tcp%cgit.test",
                      tunnel.secret, 0);
    git = tunnel_dial(&tunnel, request, (size_t)length + 1);
    assert_int_equal(tunnel_serve(&tunnel, -1, 10000), -ECONNREFUSED);
    assert_string_equal(connected, "http://git.test:257");
    close(git);
    for (size_t i = 0; i < TUNNEL_LINKS_MAX; i++)
        close(strangers[i]);
    tunnel_close(&tunnel);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(credentials_need_a_listed_namespace_and_host),
        cmocka_unit_test(strangers_cannot_fill_the_tunnel),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
