/* SPDX-License-Identifier: Apache-2.0 */
/* Moves services to another catalog, when the job changes their provider. A service stays
 * in the old catalog until it can be found in the new one, so that its consumers always
 * find it in one of the two.
 *
 * To test this, the client queries the new catalog as a consumer would. The state of the
 * local agent is not sufficient: Consul's agent can know a service before Consul's
 * servers do.
 *
 * A service that the job does not contain any more, for example because it was renamed,
 * is removed in the same way: after the current services of the job are registered.
 *
 * [I1] A service stays in the old catalog while the new one does not have it. If the new
 * catalog has the service, but a query does not find it (a check fails, or the query is
 * not permitted), the old registration is removed after FOUND_TIMEOUT. */
#include "client/services/services.h"

/* Polling interval for the service in its new catalog, because the catalog does not
 * report when consumers can find the service. */
#define CHECK_INTERVAL (250 * NM_MILLISECOND)
/* minimum time in the new catalog, because other servers may receive the service later */
#define FOUND_TIME_MIN NM_SECOND
#define FOUND_TIMEOUT (5 * NM_MINUTE)
/* Polling interval for a service that is still not found after a long time. */
#define CHECK_INTERVAL_MAX (5 * NM_SECOND)

struct moving {
    struct nm_list link; /* in client->service_moves */
    struct services s;   /* the fields that service_remove needs */
    struct registration old;
    struct nm_timer timer;
    struct catalogue_call *question;
    int64_t has_ns; /* monotonic, since when the new catalog has it; 0: it does not */
    /* monotonic, since when all queries have found it; 0: the last did not */
    int64_t found_ns;
    bool leaves; /* the job does not contain the service any more */
};

static void moving_check(void *arg);

static void moving_free(struct moving *m)
{
    struct client *c = m->s.a->c;

    if (m->question)
        catalogue_call_cancel(m->question);
    env_timer_cancel(c->env, &m->timer);
    nm_list_del(&m->link);
    allocrun_unref(m->s.a);
    free(m->old.id);
    free(m);
    client_unref(c);
}

/* Cancels an unfinished earlier move of the same service from the same catalog. */
static void moving_remove_earlier(const struct registration *old)
{
    NM_LIST_EACH_SAFE(i, &old->s->a->c->service_moves)
    {
        struct moving *m = NM_CONTAINER(i, struct moving, link);

        if (m->s.a == old->s->a && m->old.outside == old->outside &&
            nm_streq(m->old.id, old->id))
            moving_free(m);
    }
}

static struct moving *moving_new(const struct registration *old)
{
    struct moving *m = nm_alloc(sizeof *m);
    struct client *c = old->s->a->c;

    moving_remove_earlier(old);
    m->s.a = allocrun_ref(old->s->a);
    m->old = (struct registration){ .s = &m->s,
                                    .outside = old->outside,
                                    .id = nm_strdup(old->id) };
    client_ref(c);
    nm_list_add(&c->service_moves, &m->link);
    env_timer(c->env, &m->timer, 0, moving_check, m);
    return m;
}

void service_move(const struct registration *old)
{
    moving_new(old);
}

void service_leave(const struct registration *old)
{
    moving_new(old)->leaves = true;
}

static const struct registration *services_find_id(const struct services *s,
                                                   const char *id)
{
    for (size_t i = 0; s && i < s->n; i++)
        if (nm_streq(s->list[i].id, id))
            return &s->list[i];
    return NULL;
}

const struct registration *service_find_wanted(const struct allocrun *a, const char *id)
{
    const struct registration *r = services_find_id(a->services, id);

    for (size_t i = 0; !r && i < a->tasks_n; i++)
        r = services_find_id(a->tasks[i]->services, id);
    return r;
}

/* Returns true if all checks pass, according to this node. This replaces the query for
 * the provider "nomad", and for catalogs that support no queries. */
static bool registration_passes(const struct registration *r)
{
    for (size_t i = 0; i < r->checks_n; i++) {
        const struct check *k = &r->checks[i];
        bool looks = r->outside && catalogue_runs_check(k);

        if ((looks ? k->catalogue_status : k->status) != CHECK_SUCCESS)
            return false;
    }
    return true;
}

static bool registration_exists(const struct registration *r)
{
    return r->outside ? catalogue_has(r) : r->s->registered;
}

static void moving_finish(struct moving *m)
{
    service_remove(&m->old);
    moving_free(m);
}

static int64_t time_since_true(int64_t was, bool now, int64_t now_ns)
{
    return !now ? 0 : was ? was : now_ns;
}

static void moving_on_checked(struct moving *m, bool exists, bool found)
{
    struct nm_env *env = m->s.a->c->env;
    int64_t now = env_mono(env), pause;

    m->has_ns = time_since_true(m->has_ns, exists, now);
    m->found_ns = time_since_true(m->found_ns, found, now);
    if (m->found_ns && now >= m->found_ns + FOUND_TIME_MIN) {
        moving_finish(m);
    } else if (m->has_ns && !found && now >= m->has_ns + FOUND_TIMEOUT) {
        log_warn(
            CLIENT_LOG,
            "a service has moved to another service catalog, which does not list it as "
            "healthy; it is removed from the previous catalog nevertheless",
            "alloc_id", m->s.a->id, "id", m->old.id, NULL);
        moving_finish(m);
    } else {
        pause = m->has_ns && !found ? (now - m->has_ns) / 8 : 0;
        env_timer(env, &m->timer,
                  NM_MIN(NM_MAX(pause, CHECK_INTERVAL), CHECK_INTERVAL_MAX), moving_check,
                  m);
    }
}

static void moving_on_answer(const struct nm_error *e, const struct catalogue_found *f,
                             void *arg)
{
    struct moving *m = arg;
    const struct registration *now = service_find_wanted(m->s.a, m->old.id);
    bool found = false;

    m->question = NULL;
    if (!now || now->outside == m->old.outside) {
        moving_check(m);
        return;
    }
    for (uint32_t i = 0; f && i < f->services_n; i++)
        found |= nm_streq(f->services[i]->id, m->old.id);
    if (e && e->code == -ENOTSUP)
        found = registration_exists(now) && registration_passes(now);
    moving_on_checked(m, registration_exists(now) && !(e && e->code == -EAGAIN), found);
}

static bool services_all_exist(const struct services *s)
{
    for (size_t i = 0; s && i < s->n; i++)
        if (!registration_exists(&s->list[i]))
            return false;
    return true;
}

/* Returns true while a current service of the allocation is not registered, or fails its
 * checks in a catalog that lists only passing services. */
static bool moving_must_wait(struct moving *m)
{
    const struct allocrun *a = m->s.a;
    int64_t now = env_mono(a->c->env);
    bool exists = services_all_exist(a->services);
    const char *reason;

    for (size_t i = 0; i < a->tasks_n; i++)
        exists = exists && services_all_exist(a->tasks[i]->services);
    if (exists || alloc_service_missing(a, &reason))
        return !exists;
    m->has_ns = m->has_ns ? m->has_ns : now;
    return now < m->has_ns + FOUND_TIMEOUT;
}

static void moving_check(void *arg)
{
    struct moving *m = arg;
    const struct registration *now = service_find_wanted(m->s.a, m->old.id);

    if (!now && m->leaves && moving_must_wait(m))
        env_timer(m->s.a->c->env, &m->timer, CHECK_INTERVAL, moving_check, m);
    else if (!now)
        moving_finish(m);
    /* the service has moved back to its old catalog */
    else if (now->outside == m->old.outside)
        moving_free(m);
    else if (now->outside && registration_exists(now))
        m->question = catalogue_find_service(now, moving_on_answer, m);
    else
        moving_on_checked(m, registration_exists(now),
                          registration_exists(now) && registration_passes(now));
}

void service_moves_finish(struct allocrun *a)
{
    NM_LIST_EACH_SAFE(i, &a->c->service_moves)
    {
        struct moving *m = NM_CONTAINER(i, struct moving, link);

        if (m->s.a == a && !service_find_wanted(a, m->old.id))
            moving_finish(m);
    }
}

void service_moves_free(struct client *c)
{
    NM_LIST_EACH_SAFE(i, &c->service_moves)
    moving_free(NM_CONTAINER(i, struct moving, link));
}
