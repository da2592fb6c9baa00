/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the journal of the client after a crash or with damaged bytes: no record may
 * reach beyond the file, and a record after the damaged part must be found. */
#include "../../../host/client/state/journal.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct scan {
    size_t size, records;
    uint64_t last;
};

static void on_record(const char *name, struct journal_place at, bool is_deletion,
                      void *arg)
{
    struct scan *scan = arg;

    (void)is_deletion;
    if (strlen(name) > UINT8_MAX || at.at + at.n > scan->size)
        abort();
    scan->records++;
    scan->last = at.at;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct nm_buf file = { 0 };
    struct scan scan = { 0 };
    bool damaged = false;
    uint64_t end, gap_end = 0;
    size_t at;

    nm_buf_put(&file, "NMCJ\1\0\0\0", FILE_HEAD);
    nm_buf_put(&file, data, size);
    scan.size = at = file.n;
    journal_scan(file.p, file.n, on_record, &scan, &gap_end, &damaged);
    journal_record_encode(&file, "node", data, size);
    scan = (struct scan){ .size = file.n };
    end = journal_scan(file.p, file.n, on_record, &scan, &gap_end, &damaged);
    if (!scan.records || scan.last != at || end != file.n)
        abort();
    nm_buf_done(&file);
    return 0;
}
