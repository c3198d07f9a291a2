/* Scrubs the mirrored metadata files and then the journal. Corruption in them stops no replica.
 *
 * A mirrored file is stored in two copies. The helper thread reads them and may observe a write in
 * progress, so the event loop checks a suspect file again before it repairs the file. The journal
 * is read in slices. A corrupt journal file is recycled once all shards with entries in it have
 * written checkpoints. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/recovery/recovery_state.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/scrub_node.h"
#include "consensus/runtime/node_core.h"
#include "log/meta/replica_meta.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define SLICE_MIN (64u << 10)

#define MIRRORED_FILES 4

struct file_scrubber {
	uint64_t next_ms;      /* time of the next periodic pass; 0 if not yet chosen */
	bool requested, rerun; /* `rerun` is set by a request during a pass */
	bool running, reading; /* a pass is running; a helper thread job is running */
	bool repairing;	       /* a corrupt journal file is still in use */
	uint64_t repair_started_ms;
	struct disk_work work;
	bool mirrors_done;
	bool mirror_corrupt[MIRRORED_FILES];
	struct err mirror_error[MIRRORED_FILES];
	struct journal_check check;
	uint64_t started_ms, bytes, budget;
	unsigned corruptions; /* in the current or last pass */
	char reason[200];     /* describes the latest corruption */
	uint64_t ended_wall_ms;
	bool corrupt;
};

static struct file_scrubber *state_of(const struct node *n)
{
	return node_modules(n)->file_scrubber;
}

/* ---- Mirrored files ---------------------------------------------------------------------- */

static bool has_meta(const struct node *n)
{
	return node_config(n)->meta.node_id != 0;
}

static int save_meta(struct node *n, struct err *e)
{
	return has_meta(n) ? nodemeta_save(node_env(n)->disk, node_stored_meta(n), e) : 0;
}

static bool has_peer_disks(const struct node *n)
{
	return node_env(n)->peer_disks != NULL;
}

static int save_peer_disks(struct node *n, struct err *e)
{
	return has_peer_disks(n) ? peer_disks_save(node_env(n)->peer_disks, e) : 0;
}

/* The replica manager writes this file on the helper thread. */
static int save_replicas(struct node *n, struct err *e)
{
	(void)e;
	replica_manager_rewrite(n);
	return 0;
}

static const struct {
	const struct mirrored_format *kind;
	int (*save)(struct node *n, struct err *e);
	bool async_writer; /* the file is written on the helper thread */
	/* Returns true if the file must exist. NULL for an optional file. */
	bool (*required)(const struct node *n);
} mirrors[MIRRORED_FILES] = {
	{ &nodemeta_format, save_meta, false, has_meta },
	{ &peer_disks_file, save_peer_disks, false, has_peer_disks },
	{ &recovery_marker_format, recovery_state_save, false, NULL },
	{ &replicameta_format, save_replicas, true, NULL },
};

static bool mirror_is_intact(const struct node *n, unsigned i, struct err *reason)
{
	bool required = mirrors[i].required && mirrors[i].required(n);

	return mirrored_is_intact(mirrors[i].kind, node_env(n)->disk, required, reason);
}

/* Repairs a mirrored file from its intact copy if possible, and otherwise from memory. */
static int repair_mirror(struct node *n, unsigned i, struct err *e)
{
	struct mirrored_file t;

	if (!mirrors[i].async_writer && !mirrored_read(&t, mirrors[i].kind, node_env(n)->disk, e) &&
	    t.best >= 0)
		return mirrored_repair(&t, e);
	return mirrors[i].save(n, e);
}

static void record_corruption(struct file_scrubber *scrub, const char *reason)
{
	metric_add(M_SCRUB_ERRORS, 1);
	scrub->corruptions++;
	snprintf(scrub->reason, sizeof scrub->reason, "%.*s", (int)sizeof scrub->reason - 1,
		 reason);
}

static void handle_mirror_results(struct node *n)
{
	struct file_scrubber *scrub = state_of(n);
	struct err e = { 0 };
	unsigned i;
	int rv;

	for (i = 0; i < MIRRORED_FILES && !node_is_halted(n); i++) {
		/* Check again on the thread that writes the file, to rule out a concurrent
		 * write. */
		if (!scrub->mirror_corrupt[i] ||
		    (!mirrors[i].async_writer && mirror_is_intact(n, i, &scrub->mirror_error[i])))
			continue;
		record_corruption(scrub, scrub->mirror_error[i].msg);
		log_event(LOG_ERROR, "scrub_mirror_repaired", "file=%s reason=%s",
			  mirrors[i].kind->names[0], log_quote(scrub->reason));
		rv = repair_mirror(n, i, &e);
		if (rv == ERR_NOSPACE)
			scrub->next_ms = 0; /* There may be space by the next pass. */
		else if (rv)
			node_fatal(n, &e);
	}
}

/* ---- Scrub pass -------------------------------------------------------------------------- */

static void read_slice(struct disk_work *w)
{
	struct node *n = w->arg;
	struct file_scrubber *scrub = state_of(n);
	unsigned i;

	if (scrub->mirrors_done)
		journal_check_read(&scrub->check, node_env(n)->disk, scrub->budget);
	for (i = 0; i < MIRRORED_FILES && !scrub->mirrors_done; i++)
		scrub->mirror_corrupt[i] = !mirror_is_intact(n, i, &scrub->mirror_error[i]);
}

static void handle_journal_result(struct node *n)
{
	struct file_scrubber *scrub = state_of(n);
	uint64_t bytes = scrub->check.bytes - scrub->bytes;

	scrub->bytes = scrub->check.bytes;
	scrub->budget -= bytes < scrub->budget ? bytes : scrub->budget;
	metric_add(M_SCRUB_BYTES, bytes);
	if (!journal_check_result(node_journal(n), &scrub->check))
		return;
	record_corruption(scrub, scrub->check.error.msg);
	log_event(LOG_ERROR, "scrub_journal_corrupt", "reason=%s", log_quote(scrub->reason));
}

static void continue_pass(struct node *n);

static void on_slice_done(struct disk_work *w)
{
	struct node *n = w->arg;
	struct file_scrubber *scrub = state_of(n);

	scrub->reading = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	if (scrub->mirrors_done)
		handle_journal_result(n);
	else
		handle_mirror_results(n);
	scrub->mirrors_done = true;
	if (!node_is_halted(n) && scrub->budget >= SLICE_MIN)
		continue_pass(n);
}

static void finish_pass(struct node *n)
{
	struct file_scrubber *scrub = state_of(n);

	scrub->running = false;
	scrub->requested = scrub->rerun;
	scrub->ended_wall_ms = clock_wall_ms(node_env(n)->clock);
	scrub->corrupt = scrub->corruptions != 0;
	metric_set(M_SCRUB_LAST, scrub->ended_wall_ms / 1000);
	log_event(LOG_INFO, "scrubbed_node", "bytes=%" PRIu64 " ms=%" PRIu64 " corruptions=%u",
		  scrub->bytes, node_now_ms(n) - scrub->started_ms, scrub->corruptions);
}

static void continue_pass(struct node *n)
{
	struct file_scrubber *scrub = state_of(n);

	if (scrub->reading || node_is_stopping(n) || node_checkpoint_running(n))
		return;
	if (scrub->mirrors_done && !journal_check_next(node_journal(n), &scrub->check)) {
		finish_pass(n);
		return;
	}
	scrub->reading = true;
	scrub->work = (struct disk_work){ .run = read_slice, .done = on_slice_done, .arg = n };
	node_work_submit(n, &scrub->work);
}

static void start_pass(struct node *n, uint64_t now_ms)
{
	struct file_scrubber *scrub = state_of(n);

	scrub->next_ms = now_ms + node_config(n)->scrub.interval_ms;
	scrub->running = true;
	scrub->rerun = scrub->mirrors_done = false;
	scrub->started_ms = now_ms;
	scrub->bytes = 0;
	scrub->corruptions = 0;
	scrub->reason[0] = 0;
	journal_check_begin(node_journal(n), &scrub->check);
}

static bool pass_is_due(struct node *n, uint64_t now_ms)
{
	struct file_scrubber *scrub = state_of(n);
	uint64_t interval_ms = node_config(n)->scrub.interval_ms;

	if (scrub->requested || !interval_ms)
		return scrub->requested;
	if (!scrub->next_ms)
		scrub->next_ms = now_ms + 1 + rand_below(node_env(n)->rand, interval_ms);
	return now_ms >= scrub->next_ms;
}

static void advance_journal_repair(struct node *n, uint64_t now_ms)
{
	struct file_scrubber *scrub = state_of(n);
	bool repairing;

	journal_recycle_corrupt(node_journal(n));
	repairing = journal_recycle_pending(node_journal(n));
	if (repairing == scrub->repairing)
		return;
	scrub->repairing = repairing;
	metric_set(M_JOURNAL_CORRUPT, repairing);
	if (repairing)
		scrub->repair_started_ms = now_ms;
	else
		log_event(LOG_INFO, "journal_repaired", "ms=%" PRIu64,
			  now_ms - scrub->repair_started_ms);
}

bool file_scrubber_tick(struct node *n, uint64_t now_ms, uint64_t slice, bool may_start)
{
	struct file_scrubber *scrub = state_of(n);

	advance_journal_repair(n, now_ms);
	if (node_is_stopping(n))
		return scrub->running;
	if (!scrub->running && may_start && pass_is_due(n, now_ms))
		start_pass(n, now_ms);
	if (!scrub->running)
		return false;
	if (!scrub->reading)
		scrub->budget = slice;
	continue_pass(n);
	return true;
}

/* ---- Operator requests ------------------------------------------------------------------- */

void node_scrub_files(struct node *n)
{
	/* A running pass would miss new corruption in the part that it has already read. */
	state_of(n)->rerun = state_of(n)->running;
	state_of(n)->requested = true;
}

void node_scrub_files_info(struct node *n, struct node_scrub_info *out, const char **reason,
			   bool *repairing)
{
	const struct file_scrubber *scrub = state_of(n);

	*out = (struct node_scrub_info){
		.requested = scrub->requested,
		.running = scrub->running,
		.corrupt = scrub->corrupt,
		.bytes = scrub->bytes,
		.ms = scrub->running ? node_now_ms(n) - scrub->started_ms : 0,
		.ended_s = scrub->ended_wall_ms / 1000,
	};
	*reason = scrub->reason;
	*repairing = scrub->repairing;
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.close = on_close,
};

struct file_scrubber *file_scrubber_create(struct node *n)
{
	struct file_scrubber *state = xcalloc(1, sizeof *state);

	node_register(n, &handlers, n);
	return state;
}
