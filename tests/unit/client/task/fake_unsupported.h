/* SPDX-License-Identifier: Apache-2.0 */
/* The part of fakes.h for what its node lacks: its driver downloads nothing in advance,
 * and its launcher has no file systems for allocations. */
#ifndef CLIENT_TEST_FAKE_UNSUPPORTED_H
#define CLIENT_TEST_FAKE_UNSUPPORTED_H

static bool fake_prefetch_hangs; /* the driver accepts downloads, and never ends them */
/* The last two downloads, so that a test can end them. */
static struct fake_download {
    driver_cb *done;
    void *arg;
} fake_downloads[2];
static size_t fake_download_count;

bool plugin_driver_prefetches(const struct plugin *plugin)
{
    (void)plugin;
    return fake_prefetch_hangs;
}

void driver_task_prefetch(struct driver_task *task, driver_cb *cb, void *arg)
{
    (void)task;
    assert_true(fake_prefetch_hangs);
    fake_downloads[fake_download_count++ % 2] = (struct fake_download){ cb, arg };
}

bool plugin_catalog_has_one_writer(const struct plugin *plugin)
{
    (void)plugin;
    return false;
}

/* The plugins have no external objects. */
struct plugin_cleanup *plugin_cleanup_new(const struct plugin_cleanup_options *options)
{
    (void)options;
    return NULL;
}

void plugin_cleanup_free(struct plugin_cleanup *cleanup)
{
    assert_null(cleanup);
}

void plugin_cleanup_set_loss_index(struct plugin_cleanup *cleanup, uint64_t loss_index)
{
    (void)loss_index;
    assert_null(cleanup);
}

uint64_t plugin_cleanup_get_generation(const struct plugin_cleanup *cleanup)
{
    (void)cleanup;
    return 0;
}

bool plugin_cleanup_is_pending(const struct plugin *plugin, uint64_t generation,
                               bool needs_success)
{
    (void)plugin;
    (void)generation;
    (void)needs_success;
    return false;
}

void plugin_cleanup_remove(struct plugin_cleanup *cleanup, const struct nm_error *error,
                           const nm_bytes *abandoned)
{
    (void)cleanup;
    (void)error;
    (void)abandoned;
    fail();
}

/* Disks can be mounted, but the node has no space for them, and a test must end each
 * release of space. */
static bool fake_releases_hang;
static struct fake_release {
    launcher_cb *cb;
    void *arg;
} fake_releases[4];
static size_t fake_release_count;

void launcher_mount_disk(struct launcher *launcher, const char *path, int64_t bytes,
                         launcher_cb *cb, void *arg)
{
    (void)path;
    (void)bytes;
    fake_answer(launcher, fake_releases_hang ? 0 : -EPERM, cb, arg);
}

void launcher_reserve_disk(struct launcher *launcher, const char *path, bool is_reserved,
                           launcher_cb *cb, void *arg)
{
    (void)path;
    if (fake_releases_hang && !is_reserved) {
        assert_true(fake_release_count < NM_COUNT(fake_releases));
        fake_releases[fake_release_count++] = (struct fake_release){ cb, arg };
        return;
    }
    fake_answer(launcher, fake_releases_hang ? -ENOSPC : -EPERM, cb, arg);
}

void launcher_copy(struct launcher *launcher, const char *from, const char *to,
                   launcher_cb *cb, void *arg)
{
    (void)from;
    (void)to;
    fake_answer(launcher, -EPERM, cb, arg);
}

int launcher_get_opener(struct launcher *launcher)
{
    (void)launcher;
    return -EACCES;
}

int launcher_open(int opener, const char *folder, const char *path, int flags,
                  struct nm_error *reterr)
{
    (void)opener;
    (void)folder;
    (void)path;
    (void)flags;
    (void)reterr;
    return -EACCES;
}

void launcher_merge(struct launcher *launcher, const char *from, const char *to,
                    launcher_cb *cb, void *arg)
{
    launcher_rename(launcher, from, to, cb, arg);
}

void launcher_set_owners(struct launcher *launcher, const char *folder, const char *list,
                         launcher_cb *cb, void *arg)
{
    (void)folder;
    (void)list;
    fake_answer(launcher, -EPERM, cb, arg);
}

void launcher_create_volume(struct launcher *launcher, const char *volumes_dir,
                            const char *name, unsigned mode, const char *user,
                            launcher_cb *cb, void *arg)
{
    (void)volumes_dir;
    (void)name;
    (void)mode;
    (void)user;
    fake_answer(launcher, -EPERM, cb, arg);
}

void launcher_remove_volume(struct launcher *launcher, const char *volumes_dir,
                            const char *name, launcher_cb *cb, void *arg)
{
    (void)volumes_dir;
    (void)name;
    fake_answer(launcher, -EPERM, cb, arg);
}

static const char *fake_cni_answer; /* NULL: the request fails */

void launcher_delegate_netns(struct launcher *launcher,
                             const struct launcher_delegation *cni, launcher_cb *cb,
                             void *arg)
{
    (void)cni;
    fake_answer(launcher, fake_cni_answer ? 0 : -EPERM, cb, arg)->text = fake_cni_answer;
}

void launcher_hold_port(struct launcher *launcher, const char *owner, int64_t port,
                        int64_t duration_ns, launcher_cb *cb, void *arg)
{
    (void)owner;
    (void)port;
    fake_answer(launcher, duration_ns ? -EPERM : 0, cb, arg);
}

void launcher_check_netns(struct launcher *launcher,
                          const struct launcher_network *network, launcher_cb *cb,
                          void *arg)
{
    (void)network;
    fake_answer(launcher, 0, cb, arg);
}

void launcher_check_task(struct launcher *launcher, const char *user, void **mounts,
                         uint32_t mount_count, launcher_cb *cb, void *arg)
{
    (void)user;
    (void)mounts;
    (void)mount_count;
    fake_answer(launcher, 0, cb, arg);
}

void launcher_measure(struct launcher *launcher, const char *path, launcher_cb *cb,
                      void *arg)
{
    (void)path;
    fake_answer(launcher, -EPERM, cb, arg);
}

#endif
