/* The scrubber's turn at what is no shard's: the journal, and the small files that are
 * kept twice.
 *
 *   small files   read on the helper thread; one that is not whole is written anew by the
 *                 thread that writes it, the loop, for that may just be what was seen
 *   journal       in pieces (log/journal/journal.h); a damaged file is used anew as soon as the
 *                 shards whose entries are in it have made checkpoints */
#include "consensus/replica/scrub_node.h"
#include "base/alloc.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/recovery_state.h"
#include "consensus/replica/replica.h"
#include "consensus/transport/peer_disks.h"
#include "log/meta/replica_meta.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <stdlib.h>

#define PIECE_MIN (64u << 10)

#define SCRUB_TWINS 4

struct file_scrubber {
	uint64_t next_ms;   /* as in scrub_shard */
	bool wanted, again; /* again: asked for while it was being read */
	bool runs, reading; /* a pass; a piece of it, on the helper thread */
	bool renews;	    /* damage of the journal is not gone yet, */
	uint64_t renews_ms; /* since then */
	struct disk_work work;
	bool twins_done; /* they come first */
	bool twin_bad[SCRUB_TWINS];
	struct err twin_why[SCRUB_TWINS];
	struct journal_check check;
	uint64_t begun_ms, bytes, left;
	unsigned damage; /* found in this pass, or the last one */
	char why[200];	 /* the last of it */
	uint64_t ended_wall_ms;
	bool found;
};

static struct file_scrubber *state_of(const struct node *n)
{
	return node_modules(n)->file_scrubber;
}

/* ---- small files: from the good copy, or from memory where there is none ------------- */

static bool has_meta(const struct node *n)
{
	return node_config(n)->meta.node_id != 0;
}

static int save_meta(struct node *n, struct err *e)
{
	return has_meta(n) ? nodemeta_save(node_env(n)->disk, node_stored_meta(n), e) : 0;
}

static bool has_known(const struct node *n)
{
	return node_env(n)->known != NULL;
}

static int save_known(struct node *n, struct err *e)
{
	return has_known(n) ? known_save(node_env(n)->known, e) : 0;
}

/* It has a writer of its own, on the helper thread. */
static int save_replicas(struct node *n, struct err *e)
{
	(void)e;
	replica_manager_rewrite(n);
	return 0;
}

static const struct {
	const struct twin_kind *kind;
	int (*save)(struct node *n, struct err *e);
	bool helper;
	/* No start goes on without it, so that it is there; the others may not be. */
	bool (*has)(const struct node *n);
} twins[SCRUB_TWINS] = {
	{ &nodemeta_twin, save_meta, false, has_meta },
	{ &known_twin, save_known, false, has_known },
	{ &recovered_twin, recovery_state_save, false, NULL },
	{ &replicameta_twin, save_replicas, true, NULL },
};

static bool is_whole(const struct node *n, unsigned i, struct err *why)
{
	bool there = twins[i].has && twins[i].has(n);

	return twin_whole(twins[i].kind, node_env(n)->disk, there, why);
}

static int cure(struct node *n, unsigned i, struct err *e)
{
	struct twin t;

	if (!twins[i].helper && !twin_read(&t, twins[i].kind, node_env(n)->disk, e) && t.best >= 0)
		return twin_mend(&t, e);
	return twins[i].save(n, e);
}

static void found(struct file_scrubber *o, const char *why)
{
	metric_add(M_SCRUB_ERRORS, 1);
	o->damage++;
	snprintf(o->why, sizeof o->why, "%s", why);
}

static void twins_judge(struct node *n)
{
	struct file_scrubber *o = state_of(n);
	struct err e = { 0 };
	unsigned i;
	int rv;

	for (i = 0; i < SCRUB_TWINS && !node_is_halted(n); i++) {
		/* Now that nobody writes it: was it damage? */
		if (!o->twin_bad[i] || (!twins[i].helper && is_whole(n, i, &o->twin_why[i])))
			continue;
		found(o, o->twin_why[i].msg);
		log_event(LOG_ERROR, "scrub_mirror_repaired", "file=%s why=%s",
			  twins[i].kind->names[0], log_quote(o->why));
		rv = cure(n, i, &e);
		if (rv == ERR_NOSPACE)
			o->next_ms = 0; /* the next pass may find some */
		else if (rv)
			node_fatal(n, &e);
	}
}

/* ---- a pass --------------------------------------------------------------------------- */

static void run(struct disk_work *w)
{
	struct node *n = w->arg;
	struct file_scrubber *o = state_of(n);
	unsigned i;

	if (o->twins_done)
		journal_check_read(&o->check, node_env(n)->disk, o->left);
	for (i = 0; i < SCRUB_TWINS && !o->twins_done; i++)
		o->twin_bad[i] = !is_whole(n, i, &o->twin_why[i]);
}

static void journal_judge(struct node *n)
{
	struct file_scrubber *o = state_of(n);
	uint64_t bytes = o->check.bytes - o->bytes;

	o->bytes = o->check.bytes;
	o->left -= bytes < o->left ? bytes : o->left;
	metric_add(M_SCRUB_BYTES, bytes);
	if (!journal_check_judge(node_journal(n), &o->check))
		return;
	found(o, o->check.bad.msg);
	log_event(LOG_ERROR, "scrub_journal_corrupt", "why=%s", log_quote(o->why));
}

static void step(struct node *n);

static void done(struct disk_work *w)
{
	struct node *n = w->arg;
	struct file_scrubber *o = state_of(n);

	o->reading = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	if (o->twins_done)
		journal_judge(n);
	else
		twins_judge(n);
	o->twins_done = true;
	if (!node_is_halted(n) && o->left >= PIECE_MIN)
		step(n);
}

static void over(struct node *n)
{
	struct file_scrubber *o = state_of(n);

	o->runs = false;
	o->wanted = o->again;
	o->ended_wall_ms = clock_wall_ms(node_env(n)->clock);
	o->found = o->damage != 0;
	metric_set(M_SCRUB_LAST, o->ended_wall_ms / 1000);
	log_event(LOG_INFO, "scrubbed_node", "bytes=%" PRIu64 " ms=%" PRIu64 " damage=%u", o->bytes,
		  node_now_ms(n) - o->begun_ms, o->damage);
}

static void step(struct node *n)
{
	struct file_scrubber *o = state_of(n);

	if (o->reading || node_is_stopping(n) || node_checkpoint_running(n))
		return;
	if (o->twins_done && !journal_check_next(node_journal(n), &o->check)) {
		over(n);
		return;
	}
	o->reading = true;
	o->work = (struct disk_work){ .run = run, .done = done, .arg = n };
	node_work_submit(n, &o->work);
}

static void begin(struct node *n, uint64_t now_ms)
{
	struct file_scrubber *o = state_of(n);

	o->next_ms = now_ms + node_config(n)->scrub.every_ms;
	o->runs = true;
	o->again = o->twins_done = false;
	o->begun_ms = now_ms;
	o->bytes = 0;
	o->damage = 0;
	o->why[0] = 0;
	journal_check_begin(node_journal(n), &o->check);
}

static bool due(struct node *n, uint64_t now_ms)
{
	struct file_scrubber *o = state_of(n);
	uint64_t every = node_config(n)->scrub.every_ms;

	if (o->wanted || !every)
		return o->wanted;
	if (!o->next_ms)
		o->next_ms = now_ms + 1 + rand_below(node_env(n)->rand, every);
	return now_ms >= o->next_ms;
}

static void renew(struct node *n, uint64_t now_ms)
{
	struct file_scrubber *o = state_of(n);
	bool waits;

	journal_renew(node_journal(n));
	waits = journal_renews(node_journal(n));
	if (waits == o->renews)
		return;
	o->renews = waits;
	metric_set(M_JOURNAL_CORRUPT, waits);
	if (waits)
		o->renews_ms = now_ms;
	else
		log_event(LOG_INFO, "journal_repaired", "ms=%" PRIu64, now_ms - o->renews_ms);
}

bool scrub_own_tick(struct node *n, uint64_t now_ms, uint64_t slice, bool may_start)
{
	struct file_scrubber *o = state_of(n);

	renew(n, now_ms);
	if (node_is_stopping(n))
		return o->runs;
	if (!o->runs && may_start && due(n, now_ms))
		begin(n, now_ms);
	if (!o->runs)
		return false;
	if (!o->reading)
		o->left = slice;
	step(n);
	return true;
}

/* ---- for operators -------------------------------------------------------------------- */

void node_scrub_own(struct node *n)
{
	/* What is damaged behind the place that is being read would be missed. */
	state_of(n)->again = state_of(n)->runs;
	state_of(n)->wanted = true;
}

void node_scrub_own_info(struct node *n, struct node_scrub_info *out, const char **why,
			 bool *renews)
{
	const struct file_scrubber *o = state_of(n);

	*out = (struct node_scrub_info){
		.waits = o->wanted,
		.runs = o->runs,
		.found = o->found,
		.bytes = o->bytes,
		.ms = o->runs ? node_now_ms(n) - o->begun_ms : 0,
		.ended_s = o->ended_wall_ms / 1000,
	};
	*why = o->why;
	*renews = o->renews;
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
