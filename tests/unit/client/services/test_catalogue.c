/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which services the client registers in an external catalogue such as Consul, and
 * when. */
#include <arpa/inet.h>
#include <time.h>

#include "client/services/services.h"
#include "world.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"
#define ALLOC_2 "22222222-0000-4000-8000-000000000002"
#define ALLOC_3 "33333333-0000-4000-8000-000000000003"
#define WEB "_nomad-task-" ALLOC_1 "-group-g-web-9"
#define WORLD_TEST(f)                                                                    \
    cmocka_unit_test_setup_teardown(f, world_new_with_catalogue, world_free)

static int world_new_with_catalogue(void **state)
{
    memset(&fake_catalogue, 0, sizeof fake_catalogue);
    return world_new(state);
}

static struct nm_alloc *alloc_new_with_service_name(const char *name, const char *more,
                                                    const char *group)
{
    _cleanup_free_ char *g =
        nm_asprintf("{\"Name\":\"g\",\"Services\":[{\"Name\":\"%s\",\"PortLabel\":\"9\","
                    "\"Provider\":\"consul\","
                    "\"Address\":\"127.0.0.1\",\"Tags\":[\"${NOMAD_ALLOC_INDEX}\"]%s}],"
                    "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]%s}",
                    name, more, group);

    return alloc_new(ALLOC_1, "service", g);
}

static struct nm_alloc *alloc_new_with_service(const char *more)
{
    return alloc_new_with_service_name("web", more, "");
}

static void world_run_service(struct world *w)
{
    world_put_alloc(w, alloc_new_with_service(""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && fake_service(WEB));
}

static void service_is_registered_while_its_task_runs(void **state)
{
    struct world *w = *state;
    const struct fake_service *s;

    world_start_client(w);
    world_run_service(w);
    s = fake_service(WEB);
    assert_string_equal(s->name, "web");
    assert_string_equal(s->address, "127.0.0.1");
    assert_string_equal(s->tag, "0");
    assert_string_equal(s->alloc, ALLOC_1);
    assert_int_equal(s->port, 9);
    assert_string_equal(nm_map_value(&w->node->attributes, "consul.version"), "1.8.7");
    world_set_desired_status(w, ALLOC_1, "stop");
    UNTIL(w, !fake_service(WEB) && alloc_has_status(w, ALLOC_1, "complete"));
}

/* Runs an allocation whose service needs more than half of the budget of a namespace. */
static void world_run_large_service(struct world *world, const char *id,
                                    const char *namespace)
{
    struct nm_alloc *alloc = alloc_new_with_service("");
    const struct nm_task_group *group = alloc->job->task_groups.v[0];
    struct nm_service *service = group->services.v[0];

    service->tags.v[0] = nm_arena_printf(nm_arena_of(alloc), "%*s", 4 << 20, "");
    alloc->id = id;
    alloc->namespace = namespace;
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, id, "running"));
}

static void namespace_cannot_fill_the_catalogue(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_run_large_service(world, ALLOC_1, "default");
    UNTIL(world, fake_service(WEB));
    world_run_large_service(world, ALLOC_2, "default");
    world_run_large_service(world, ALLOC_3, "other");
    UNTIL(world, fake_service("_nomad-task-" ALLOC_3 "-group-g-web-9"));
    assert_int_equal(fake_catalogue.n, 2);
    UNTIL(world, strstr(task_event_types(world, ALLOC_2, "t"), "Service"));
}

static void several_namespaces_cannot_fill_the_catalogue(void **state)
{
    static const char *const ids[] = { ALLOC_2, ALLOC_3,
                                       "44444444-0000-4000-8000-000000000004",
                                       "55555555-0000-4000-8000-000000000005" };
    const char *refused = "66666666-0000-4000-8000-000000000006";
    struct world *world = *state;

    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(ids); i++) {
        world_run_large_service(world, ids[i], ids[i]);
        UNTIL(world, (size_t)fake_catalogue.n == i + 1);
    }
    world_run_large_service(world, refused, "other");
    UNTIL(world, strstr(task_event_types(world, refused, "t"), "Service"));
    world_run_service(world);
    assert_non_null(fake_service(WEB));
    assert_int_equal(fake_catalogue.n, NM_COUNT(ids) + 1);
}

/* Services stay registered while the agent restarts, and are not registered again.
 * Services of unknown allocations are removed. */
static void restart_keeps_registered_services(void **state)
{
    struct world *w = *state;
    struct fake_service old, agent;
    int changes;

    world_start_client(w);
    world_run_service(w);
    world_stop_client(w, false);
    assert_non_null(fake_service(WEB));
    old = *fake_service(WEB);
    snprintf(old.id, sizeof old.id, "_nomad-task-" ALLOC_2 "-group-g-web-9");
    snprintf(old.alloc, sizeof old.alloc, ALLOC_2);
    fake_catalogue.v[fake_catalogue.n++] = old;
    agent = old;
    snprintf(agent.id, sizeof agent.id, "_nomad-client-1");
    *agent.alloc = '\0';
    fake_catalogue.v[fake_catalogue.n++] = agent;
    changes = fake_catalogue.changes;
    world_start_client(w);
    UNTIL(w, !fake_service(old.id));
    assert_non_null(fake_service(WEB));
    /* the service of the agent itself is not removed */
    assert_non_null(fake_service(agent.id));
    assert_int_equal(fake_catalogue.changes, changes + 1);
}

/* When the catalogue is back after an interruption and has lost all data, the services
 * are registered again. The node reports one event for each change. */
static void services_are_registered_again_after_data_loss(void **state)
{
    struct world *w = *state;

    world_speed_up(w, 5);
    world_start_client(w);
    world_run_service(w);
    UNTIL(w, w->node && w->registers);
    fake_catalogue.away = true;
    fake_catalogue.n = 0;
    world_set_desired_status(w, ALLOC_1, "run");
    /* this change must be registered */
    world_put_alloc(w, alloc_new_with_service(",\"EnableTagOverride\":true"));
    UNTIL(w, nm_has_prefix(w->last_event, "Service catalog does not respond: "));
    fake_catalogue.away = false;
    UNTIL(w,
          fake_service(WEB) && nm_streq(w->last_event, "Service catalog responds again"));
}

/* A catalogue without health status gets only services whose checks pass. */
static void catalogue_without_health_gets_passing_services_only(void **state)
{
    struct world *w = *state;

    fake_catalogue.flags = NOMAD_ONLY_PASSING;
    world_start_client(w);
    world_put_alloc(
        w, alloc_new_with_service(
               ",\"Checks\":[{\"Name\":\"c\",\"Type\":\"tcp\",\"Interval\":1000000000,"
               "\"Timeout\":1000000000}]"));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && fake_catalogue.applied);
    assert_null(fake_service(WEB));
}

/* Returns the check as `nomad alloc checks` shows it. */
static const char *check_describe(struct world *w)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_check_query_result *r;
    static char text[100];
    nm_dict all = { 0 };

    alloc_checks_view(client_alloc(w->client, ALLOC_1), a, &all);
    assert_int_equal(all.n, 1);
    r = all.v[0];
    snprintf(text, sizeof text, "%s: %s", r->status, r->output);
    return text;
}

/* If the catalogue runs the checks, their results count for the allocation. */
static void checks_of_the_catalogue_count(void **state)
{
    struct world *w = *state;
    int64_t since;

    fake_catalogue.flags = NOMAD_RUNS_CHECKS;
    fake_catalogue.check_status = NOMAD_CRITICAL;
    world_start_client(w);
    world_put_alloc(
        w,
        alloc_new_with_service(
            ",\"Checks\":[{\"Name\":\"c\",\"Type\":\"http\",\"Path\":\"/\",\"Interval\":"
            "1000000000,\"Timeout\":1000000000}]"));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && fake_service(WEB));
    assert_false(alloc_checks_pass(client_alloc(w->client, ALLOC_1), &since));
    UNTIL(w, nm_streq(check_describe(w), "failure: looked"));
    fake_catalogue.check_status = NOMAD_PASSING;
    UNTIL(w, alloc_checks_pass(client_alloc(w->client, ALLOC_1), &since));
}

/* The provider of a service changes in a running job. The service stays registered with
 * the servers until queries to the catalogue return it as healthy. After a stop, it is
 * registered in neither. */
static void service_stays_registered_while_it_changes_the_provider(void **state)
{
    static const char check[] =
        ",\"Checks\":[{\"Name\":\"c\",\"Type\":\"http\",\"Path\":\"/\",\"Interval\":"
        "1000000000,\"Timeout\":1000000000}]";
    struct world *w = *state;
    struct nm_alloc *a = alloc_new_with_service(",\"Provider\":\"nomad\"");
    int64_t since;
    int asked;

    world_speed_up(w, 5);
    fake_catalogue.flags = NOMAD_RUNS_CHECKS;
    fake_catalogue.check_status = NOMAD_CRITICAL;
    world_start_client(w);
    world_put_alloc(w, a);
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && nm_map_get(w->services, WEB));
    world_put_alloc(w, alloc_new_with_service(check));
    UNTIL(w, fake_service(WEB) && fake_catalogue.listed > 2);
    assert_non_null(nm_map_get(w->services, WEB));
    fake_catalogue.not_replicated = true;
    fake_catalogue.check_status = NOMAD_PASSING;
    UNTIL(w, alloc_checks_pass(client_alloc(w->client, ALLOC_1), &since));
    asked = fake_catalogue.asked;
    UNTIL(w, fake_catalogue.asked > asked + 8);
    /* queries to the catalogue do not return it yet */
    assert_non_null(nm_map_get(w->services, WEB));
    fake_catalogue.not_replicated = false;
    UNTIL(w, !nm_map_get(w->services, WEB));
    assert_non_null(fake_service(WEB));
    world_put_alloc(w, alloc_new_with_service(",\"Provider\":\"nomad\""));
    UNTIL(w, nm_map_get(w->services, WEB) && !fake_service(WEB));
    fake_catalogue.check_status = NOMAD_CRITICAL;
    world_put_alloc(w, alloc_new_with_service(check));
    UNTIL(w, fake_service(WEB));
    assert_non_null(nm_map_get(w->services, WEB));
    world_set_desired_status(w, ALLOC_1, "stop");
    UNTIL(w, !nm_map_get(w->services, WEB) && !fake_service(WEB));
}

static void timer_set_flag(void *over)
{
    *(bool *)over = true;
}

static int64_t (*real_mono)(struct nm_env *e);

static int64_t mono_six_minutes_later(struct nm_env *e)
{
    return real_mono(e) + 6 * NM_MINUTE;
}

/* If a service in the new catalogue never becomes healthy, the old registration is
 * removed after some minutes. */
static void old_registration_ends_if_the_new_one_never_passes(void **state)
{
    struct world *w = *state;
    int asked;

    fake_catalogue.flags = NOMAD_RUNS_CHECKS;
    fake_catalogue.check_status = NOMAD_CRITICAL;
    world_start_client(w);
    world_put_alloc(w, alloc_new_with_service(",\"Provider\":\"nomad\""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && nm_map_get(w->services, WEB));
    world_put_alloc(
        w,
        alloc_new_with_service(
            ",\"Checks\":[{\"Name\":\"c\",\"Type\":\"http\",\"Path\":\"/\",\"Interval\":"
            "1000000000,\"Timeout\":1000000000}]"));
    asked = fake_catalogue.asked;
    UNTIL(w, fake_catalogue.asked > asked + 3);
    assert_non_null(nm_map_get(w->services, WEB));
    real_mono = w->env->mono;
    w->env->mono = mono_six_minutes_later;
    UNTIL(w, !nm_map_get(w->services, WEB));
    w->env->mono = real_mono;
    assert_non_null(fake_service(WEB));
}

/* A check that passes repeatedly must not register the service again, because the
 * catalogue has no health status. Otherwise, a slow catalogue would never finish. */
static void passing_check_does_not_register_again(void **state)
{
    struct sockaddr_in at = { .sin_family = AF_INET,
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    _cleanup_close_ int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    socklen_t n = sizeof at;
    struct world *w = *state;
    _cleanup_free_ char *check = NULL;
    struct nm_timer timer = { 0 };
    bool over = false;
    int changes;

    assert_int_equal(bind(fd, (struct sockaddr *)&at, n), 0);
    assert_int_equal(listen(fd, 1000), 0);
    getsockname(fd, (struct sockaddr *)&at, &n);
    check =
        nm_asprintf(",\"Checks\":[{\"Name\":\"c\",\"Type\":\"tcp\",\"PortLabel\":\"%d\","
                    "\"Interval\":50000000,\"Timeout\":1000000000}]",
                    ntohs(at.sin_port));
    fake_catalogue.flags = NOMAD_ONLY_PASSING;
    fake_catalogue.slow_ns = 200 * NM_MILLISECOND;
    world_start_client(w);
    world_put_alloc(w, alloc_new_with_service(",\"Provider\":\"nomad\""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && nm_map_get(w->services, WEB));
    world_put_alloc(w, alloc_new_with_service(check));
    UNTIL(w, !nm_map_get(w->services, WEB));
    assert_non_null(fake_service(WEB));
    changes = fake_catalogue.changes;
    env_timer(w->env, &timer, 10 * fake_catalogue.slow_ns, timer_set_flag, &over);
    UNTIL(w, over);
    assert_int_equal(fake_catalogue.changes, changes);
}

static struct nm_alloc *alloc_new_of_version(uint64_t version, const char *more)
{
    struct nm_alloc *a = alloc_new_with_service(more);

    ((struct nm_job *)(uintptr_t)a->job)->version = version;
    return a;
}

/* A restarted agent continues the moves that its predecessor has begun: from the servers
 * to an unreachable catalogue, and back while the check does not pass yet. */
static void restarted_agent_completes_provider_changes(void **state)
{
    static const char check[] =
        ",\"Provider\":\"nomad\",\"Checks\":[{\"Name\":\"c\",\"Type\":\"tcp\","
        "\"Interval\":100000000,\"Timeout\":1000000000}]";
    struct world *w = *state;
    int listed;

    world_speed_up(w, 20); /* the client repeats its checks every 30 seconds */
    world_start_client(w);
    world_put_alloc(w, alloc_new_of_version(0, ",\"Provider\":\"nomad\""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && nm_map_get(w->services, WEB));
    fake_catalogue.away = true;
    listed = fake_catalogue.listed;
    world_put_alloc(w, alloc_new_of_version(1, ""));
    UNTIL(w, fake_catalogue.listed + fake_catalogue.applied > listed);
    world_stop_client(w, false);
    world_start_client(w);
    listed = fake_catalogue.listed;
    UNTIL(w, fake_catalogue.listed > listed + 1);
    assert_non_null(nm_map_get(w->services, WEB));
    fake_catalogue.away = false;
    UNTIL(w, !nm_map_get(w->services, WEB));
    assert_non_null(fake_service(WEB));
    world_put_alloc(w, alloc_new_of_version(2, check));
    UNTIL(w, nm_map_get(w->services, WEB));
    world_stop_client(w, false);
    world_start_client(w);
    listed = fake_catalogue.listed;
    UNTIL(w, fake_catalogue.listed > listed + 2);
    assert_non_null(fake_service(WEB));
    world_set_desired_status(w, ALLOC_1, "stop");
    UNTIL(w, !nm_map_get(w->services, WEB) && !fake_service(WEB));
}

static const char *node_catalogue_version(const struct world *w)
{
    return nm_s(nm_map_value(&w->node->attributes, "consul.version"));
}

/* After a restart, the node keeps the attribute of an unreachable catalogue while tasks
 * use it, because the scheduler needs it to update their jobs in place. Without such
 * tasks, the attribute is missing. */
static void node_keeps_the_catalogue_attribute_while_it_is_used(void **state)
{
    struct world *w = *state;
    int registers;

    world_start_client(w);
    world_run_service(w);
    world_stop_client(w, false);
    fake_catalogue.away = true;
    fake_catalogue.ill = true;
    fake_catalogue.health = NOMAD_UNDETECTED;
    registers = w->registers;
    world_start_client(w);
    UNTIL(w, w->registers > registers && alloc_has_status(w, ALLOC_1, "running"));
    assert_string_equal(node_catalogue_version(w), "1.8.7");
    world_set_desired_status(w, ALLOC_1, "stop");
    UNTIL(w, alloc_has_status(w, ALLOC_1, "complete"));
    world_stop_client(w, false);
    registers = w->registers;
    world_start_client(w);
    UNTIL(w, w->registers > registers);
    assert_string_equal(node_catalogue_version(w), "");
}

/* The node reports the problem before the first service is registered. */
static void unusable_catalogue_is_reported_at_the_start(void **state)
{
    struct world *w = *state;

    fake_catalogue.ill = true;
    fake_catalogue.health = NOMAD_UNHEALTHY;
    world_start_client(w);
    UNTIL(w, nm_streq(w->last_event, "Service catalog cannot be used: no such token"));
}

/* The retry interval stays short, however long the catalogue was unreachable. */
static void retry_interval_stays_short(void **state)
{
    struct world *w = *state;
    int64_t began, shortest = INT64_MAX;
    int listed;

    world_start_client(w);
    fake_catalogue.away = true;
    listed = fake_catalogue.listed;
    world_put_alloc(w, alloc_new_with_service(""));
    UNTIL(w, fake_catalogue.listed > listed + 3);
    /* A busy machine can delay some of the retries, but not each of them. */
    for (int i = 0; i < 10 && shortest > 3 * NM_SECOND; i++) {
        began = env_mono(w->env);
        listed = fake_catalogue.listed;
        UNTIL(w, fake_catalogue.listed > listed);
        shortest = NM_MIN(shortest, env_mono(w->env) - began);
    }
    assert_in_range(shortest, 0, 3 * NM_SECOND);
}

/* A change that the catalogue rejects permanently is reported once, also as an event of
 * the tasks, and is not repeated. */
static void rejected_service_is_reported_once(void **state)
{
    struct world *w = *state;

    fake_catalogue.refuse = -EACCES;
    world_start_client(w);
    world_put_alloc(w, alloc_new_with_service(""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") &&
                 strstr(task_event_types(w, ALLOC_1, "t"), "Service"));
    world_set_desired_status(w, ALLOC_1, "stop");
    UNTIL(w, alloc_has_status(w, ALLOC_1, "complete"));
    assert_in_range(fake_catalogue.applied, 1, 3);
}

#define WITH_IDENTITY                                                                    \
    ",\"Identity\":{\"Name\":\"consul-service_web-9\",\"ServiceName\":\"web\","          \
    "\"Audience\":[\"consul.io\"]}"

static void on_sign_identities(struct rpc_call *c, void *arg)
{
    const struct nm_alloc_identities_request *rq = c->req;
    struct nm_alloc_identities_response *rs = c->resp;

    (void)arg;
    for (uint32_t i = 0; i < rq->identities.n; i++) {
        const struct nm_workload_identity_request *q = rq->identities.v[i];
        struct nm_signed_workload_identity *s =
            NM_NEW(c->arena, nm_signed_workload_identity);

        assert_int_equal(q->workload_type, 1);
        assert_string_equal(q->interpolated_workload_identifier, q->workload_identifier);
        s->alloc_id = q->alloc_id;
        s->identity_name = q->identity_name;
        s->workload_identifier = q->workload_identifier;
        s->jwt = "jwt-of-web";
        nm_list_push(c->arena, &rs->signed_identities, s);
    }
    rpc_reply(c);
}

/* A service with an identity is registered with the credentials of a login. The client
 * logs in once, again when the credentials have expired, and logs out when the service is
 * removed. */
static void service_is_registered_with_its_own_login(void **state)
{
    struct world *w = *state;

    rpc_handle(w->srv, RPC_alloc_sign_identities, on_sign_identities, w);
    fake_catalogue.logs_in = true;
    world_start_client(w);
    world_put_alloc(w, alloc_new_with_service(WITH_IDENTITY));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running") && fake_service(WEB));
    assert_string_equal(fake_catalogue.identity, "jwt-of-web");
    assert_string_equal(fake_service(WEB)->rights, "rights-1");
    fake_catalogue.n = 0; /* the catalogue has lost all data, the login included */
    fake_catalogue.expired = true;
    world_stop_client(w, false);
    world_start_client(w);
    UNTIL(w, fake_service(WEB));
    assert_string_equal(fake_service(WEB)->rights, "rights-2");
    world_set_desired_status(w, ALLOC_1, "stop");
    UNTIL(w, !fake_service(WEB) && alloc_has_status(w, ALLOC_1, "complete"));
    assert_int_equal(fake_catalogue.logins, 2);
    assert_int_equal(fake_catalogue.logouts, 1);
}

static void waiting_login_is_reported(void **state)
{
    struct world *w = *state;

    rpc_handle(w->srv, RPC_alloc_sign_identities, on_sign_identities, w);
    fake_catalogue.logs_in = fake_catalogue.away = true;
    world_start_client(w);
    world_put_alloc(w, alloc_new_with_service(WITH_IDENTITY));
    UNTIL(w, strstr(task_event_types(w, ALLOC_1, "t"), "Login"));
}

/* A running job renames its service, which now has an identity. The old name stays
 * registered, and the deployment waits, until the new one is registered with its own
 * credentials. */
static void renamed_service_replaces_the_old_one_when_registered(void **state)
{
    static const char other[] = "_nomad-task-" ALLOC_1 "-group-g-other-9";
    struct world *w = *state;
    struct nm_alloc *a;

    rpc_handle(w->srv, RPC_alloc_sign_identities, on_sign_identities, w);
    fake_catalogue.logs_in = true;
    world_start_client(w);
    world_run_service(w);
    fake_catalogue.away = true;
    a = alloc_new_with_service_name(
        "other",
        ",\"Identity\":{\"Name\":\"consul-service_other-9\",\"ServiceName\":\"other\","
        "\"Audience\":[\"consul.io\"]}",
        ",\"Update\":{\"HealthCheck\":\"checks\",\"HealthyDeadline\":300000000000}");
    a->deployment_id = ALLOC_2;
    world_put_alloc(w, a);
    UNTIL(w, fake_catalogue.logins);
    assert_non_null(fake_service(WEB));
    assert_false(client_alloc(w->client, ALLOC_1)->has_health);
    fake_catalogue.away = false;
    UNTIL(w, fake_service(other) && !fake_service(WEB));
    assert_true(nm_has_prefix(fake_service(other)->rights, "rights-"));
    UNTIL(w, client_alloc(w->client, ALLOC_1)->has_health);
    assert_true(client_alloc(w->client, ALLOC_1)->healthy);
}

/* Credentials are replaced before they expire, and the service is registered with the new
 * ones. */
static void credentials_are_renewed_before_they_expire(void **state)
{
    struct world *w = *state;

    rpc_handle(w->srv, RPC_alloc_sign_identities, on_sign_identities, w);
    fake_catalogue.logs_in = true;
    fake_catalogue.until = (uint64_t)time(NULL) + 3;
    world_start_client(w);
    world_put_alloc(w, alloc_new_with_service(WITH_IDENTITY));
    UNTIL(w, fake_catalogue.logins);
    fake_catalogue.until = 0; /* the next credentials do not expire */
    UNTIL(w, fake_catalogue.logins > 1 && fake_service(WEB) &&
                 !nm_streq(fake_service(WEB)->rights, "rights-1"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(service_is_registered_while_its_task_runs),
        WORLD_TEST(namespace_cannot_fill_the_catalogue),
        WORLD_TEST(several_namespaces_cannot_fill_the_catalogue),
        WORLD_TEST(waiting_login_is_reported),
        WORLD_TEST(renamed_service_replaces_the_old_one_when_registered),
        WORLD_TEST(restart_keeps_registered_services),
        WORLD_TEST(services_are_registered_again_after_data_loss),
        WORLD_TEST(catalogue_without_health_gets_passing_services_only),
        WORLD_TEST(checks_of_the_catalogue_count),
        WORLD_TEST(service_stays_registered_while_it_changes_the_provider),
        WORLD_TEST(rejected_service_is_reported_once),
        WORLD_TEST(service_is_registered_with_its_own_login),
        WORLD_TEST(credentials_are_renewed_before_they_expire),
        WORLD_TEST(passing_check_does_not_register_again),
        WORLD_TEST(restarted_agent_completes_provider_changes),
        WORLD_TEST(old_registration_ends_if_the_new_one_never_passes),
        WORLD_TEST(node_keeps_the_catalogue_attribute_while_it_is_used),
        WORLD_TEST(unusable_catalogue_is_reported_at_the_start),
        WORLD_TEST(retry_interval_stays_short),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
