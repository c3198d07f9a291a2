/* Reads a remote segment for the retention scan. See remote_scan.h. */
#include "consensus/retention/remote_scan.h"
#include "base/alloc.h"
#include "consensus/retention/retention_impl.h"
#include "consensus/tier/tier.h"
#include "log/tier/segment_object.h"

#include <stdlib.h>

static int summarize(struct remote_scan *scan, struct tier_reader *reader)
{
	const struct record_summary *records;
	struct segment_scanner *scanner;
	unsigned n = 1;
	int rv = segment_scanner_open(&scanner, &reader->disk, scan->object.name,
				      scan->object.segment_bytes, &scan->err);

	if (rv)
		return rv;
	while (n && !(rv = segment_scanner_step(scanner, RETAIN_SLICE, &records, &n, &scan->err)))
		buf_put(&scan->summaries, records, n * sizeof *records);
	segment_scanner_free(scanner);
	return rv;
}

static void run_scan(struct disk_work *w)
{
	struct remote_scan *scan = w->arg;
	struct tier_reader reader;
	bool found = true;

	tier_reader_init(&reader, scan->bucket, &scan->object);
	if (scan->keys)
		scan->status = tier_segment_has_key(&reader, scan->keys, scan->n_keys, &found,
						    &scan->err);
	scan->skipped = !found;
	if (!scan->status && found)
		scan->status = summarize(scan, &reader);
	buf_release(&reader.block);
}

static void on_scanned(struct disk_work *w)
{
	struct remote_scan *scan = w->arg;

	scan->done = true;
	if (node_is_halted(scan->node))
		return;
	tier_report(scan->node, TIER_SCANNING, scan->status ? &scan->err : NULL);
	retention_of(scan->node)->due_ms = 0;
}

struct remote_scan *remote_scan_start(struct node *n, uint32_t shard, const struct tier_object *o,
				      const struct erasure_pass *pass)
{
	struct remote_scan *scan = xmalloc(sizeof *scan);

	*scan = (struct remote_scan){ .work = { .run = run_scan, .done = on_scanned, .arg = scan },
				      .node = n,
				      .bucket = node_env(n)->buckets[TIER_BUCKET_SCANNER],
				      .object = *o,
				      .shard = shard };
	if (pass) {
		scan->keys = xcalloc(pass->n + 1, sizeof *scan->keys);
		for (; scan->n_keys < pass->n; scan->n_keys++)
			scan->keys[scan->n_keys] = pass->erasures[scan->n_keys].key;
	}
	scan->bucket->ops->work(scan->bucket, &scan->work);
	return scan;
}

void remote_scan_free(struct remote_scan *scan)
{
	if (!scan)
		return;
	buf_release(&scan->summaries);
	free(scan->keys);
	free(scan);
}
