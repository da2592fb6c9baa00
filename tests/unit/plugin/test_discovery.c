/* SPDX-License-Identifier: Apache-2.0 */
/* Tests plugins of kind discovery with the template of the SDK, which writes a hosts
 * file. */
#include "plugin_world.h"

struct task_record {
    bool done;
    struct nm_error e;
    int codes[8];
    char text[2048]; /* the found services: "id name address port;" */
};

static void on_applied(const struct nm_error *e, const int *codes, const char *const *why,
                       void *arg)
{
    struct task_record *s = arg;

    (void)why;
    s->e = e ? *e : (struct nm_error){ 0 };
    if (!e)
        memcpy(s->codes, codes, 2 * sizeof *codes);
    s->done = true;
}

static void on_found(const struct nm_error *e, const struct catalogue_found *f, void *arg)
{
    struct task_record *s = arg;

    s->e = e ? *e : (struct nm_error){ 0 };
    s->text[0] = '\0';
    for (uint32_t i = 0; f && i < f->services_n; i++) {
        const struct nomad_service *x = f->services[i];

        assert_string_equal(x->owner->node_id, "node-1");
        snprintf(s->text + strlen(s->text), sizeof s->text - strlen(s->text),
                 "%s %s %s %lld;", x->id, x->name, x->address, (long long)x->port);
    }
    s->done = true;
}

static void catalogue_apply(struct world *w, const struct catalogue_change *v, uint32_t n)
{
    struct plugin *p = plugins_find(w->plugins, NOMAD_DISCOVERY, "template");
    struct task_record s = { 0 };

    assert_non_null(p);
    plugin_catalogue_apply(p, v, n, on_applied, &s);
    world_until(w, &s.done);
    if (s.e.code)
        fail_msg("%s", s.e.what);
    assert_int_equal(s.codes[0], 0);
}

static void check_listed(struct world *w, const char *want)
{
    struct task_record s = { 0 };

    plugin_catalogue_list(plugins_find(w->plugins, NOMAD_DISCOVERY, "template"), on_found,
                          &s);
    world_until(w, &s.done);
    assert_int_equal(s.e.code, 0);
    assert_string_equal(s.text, want);
}

static void hosts_file_follows_the_services(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct nm_value *config = nm_value_map(a);
    struct plugin_settings set = { .name = "template", .config = config };
    struct nomad_service web = { .size = sizeof web,
                                 .id = "s1",
                                 .name = "web",
                                 .address = "10.0.0.1",
                                 .port = 80 },
                         api = { .size = sizeof api,
                                 .id = "s2",
                                 .name = "api",
                                 .address = "10.0.0.2" };
    struct nomad_query q = { .size = sizeof q,
                             .lookup = NOMAD_FIND_SERVICE,
                             .name = "web" };
    const struct nomad_places where = { .size = sizeof where, .region = "global" };
    struct task_record s = { 0 };
    char file[256], text[1024] = "";
    struct world w;
    int fd;

    (void)state;
    world_init(&w);
    snprintf(file, sizeof file, "%s/hosts", w.dir);
    fd = open(file, O_CREAT | O_WRONLY, 0644);
    assert_int_equal(write(fd, "127.0.0.1 localhost\n", 20), 20);
    close(fd);
    nm_value_put(a, config, "file", nm_value_str(a, file));
    world_add(&w, NM_BUILD_DIR "/tests/plugins/discovery-template.so",
              "discovery-template.so");
    world_start(&w, &set, 1);
    catalogue_apply(&w,
                    (struct catalogue_change[]){ { false, &web, "jwt", false },
                                                 { false, &api, NULL, false } },
                    2);
    check_listed(&w, "s1 web 10.0.0.1 80;s2 api 10.0.0.2 0;");
    web.address = "10.0.0.9";
    catalogue_apply(&w,
                    (struct catalogue_change[]){ { false, &web, NULL, false },
                                                 { true, &api, NULL, false } },
                    2);
    check_listed(&w, "s1 web 10.0.0.9 80;");
    plugin_catalogue_ask(plugins_find(w.plugins, NOMAD_DISCOVERY, "template"), &q, NULL,
                         on_found, &s);
    world_until(&w, &s.done);
    assert_int_equal(s.e.code, -ENOTSUP);
    s.done = false; /* this plugin was built before the call existed */
    plugin_find_addresses(plugins_find(w.plugins, NOMAD_DISCOVERY, "template"), &where,
                          on_found, &s);
    world_until(&w, &s.done);
    assert_int_equal(s.e.code, -ENOTSUP);
    assert_true(
        plugin_is_catalogue(plugins_find(w.plugins, NOMAD_DISCOVERY, "template")));
    fd = open(file, O_RDONLY);
    assert_true(read(fd, text, sizeof text - 1) > 0);
    close(fd);
    assert_string_equal(
        text, "127.0.0.1 localhost\n10.0.0.9 web.service.nomad # nomad node-1 s1 80\n");
    world_done(&w);
    nm_arena_unref(a);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(
        hosts_file_follows_the_services) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
