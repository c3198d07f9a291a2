/* The scrubber's turn at what is no shard's: the journal, and the small files that are
 * kept twice.
 *
 *   small files   read on the helper thread; one that is not whole is written anew by the
 *                 thread that writes it, the loop, for that may just be what was seen
 *   journal       in pieces (log/journal/journal.h); a damaged file is used anew as soon as the
 *                 shards whose entries are in it have made checkpoints */
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/transport/peer_disks.h"
#include "consensus/node_impl.h"

#include <inttypes.h>
#include <string.h>

#define PIECE_MIN (64u << 10)

/* ---- small files: from the good copy, or from memory where there is none ------------- */

static bool has_meta(const struct node *n)
{
	return n->cfg.meta.node_id != 0;
}

static int save_meta(struct node *n, struct err *e)
{
	return has_meta(n) ? nodemeta_save(n->env.disk, &n->cfg.meta, e) : 0;
}

static bool has_known(const struct node *n)
{
	return n->env.known != NULL;
}

static int save_known(struct node *n, struct err *e)
{
	return has_known(n) ? known_save(n->env.known, e) : 0;
}

static int save_recovered(struct node *n, struct err *e)
{
	return n->recovered.phase ? recovered_save(n->env.disk, &n->recovered, e) : 0;
}

/* It has a writer of its own, on the helper thread. */
static int save_replicas(struct node *n, struct err *e)
{
	(void)e;
	n->replicas.m.generation++;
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
	{ &recovered_twin, save_recovered, false, NULL },
	{ &replicameta_twin, save_replicas, true, NULL },
};

static bool is_whole(const struct node *n, unsigned i, struct err *why)
{
	bool there = twins[i].has && twins[i].has(n);

	return twin_whole(twins[i].kind, n->env.disk, there, why);
}

static int cure(struct node *n, unsigned i, struct err *e)
{
	struct twin t;

	if (!twins[i].helper && !twin_read(&t, twins[i].kind, n->env.disk, e) && t.best >= 0)
		return twin_mend(&t, e);
	return twins[i].save(n, e);
}

static void found(struct scrub_own *o, const char *why)
{
	metric_add(M_SCRUB_ERRORS, 1);
	o->damage++;
	snprintf(o->why, sizeof o->why, "%s", why);
}

static void twins_judge(struct node *n)
{
	struct scrub_own *o = &n->scrub.own;
	struct err e = { 0 };
	unsigned i;
	int rv;

	for (i = 0; i < SCRUB_TWINS && !n->dead; i++) {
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
	struct scrub_own *o = &n->scrub.own;
	unsigned i;

	if (o->twins_done)
		journal_check_read(&o->check, n->env.disk, o->left);
	for (i = 0; i < SCRUB_TWINS && !o->twins_done; i++)
		o->twin_bad[i] = !is_whole(n, i, &o->twin_why[i]);
}

static void journal_judge(struct node *n)
{
	struct scrub_own *o = &n->scrub.own;
	uint64_t bytes = o->check.bytes - o->bytes;

	o->bytes = o->check.bytes;
	o->left -= bytes < o->left ? bytes : o->left;
	metric_add(M_SCRUB_BYTES, bytes);
	if (!journal_check_judge(n->journal, &o->check))
		return;
	found(o, o->check.bad.msg);
	log_event(LOG_ERROR, "scrub_journal_corrupt", "why=%s", log_quote(o->why));
}

static void step(struct node *n);

static void done(struct disk_work *w)
{
	struct node *n = w->arg;
	struct scrub_own *o = &n->scrub.own;

	o->reading = false;
	n->snap.works--;
	if (n->dead)
		return;
	if (o->twins_done)
		journal_judge(n);
	else
		twins_judge(n);
	o->twins_done = true;
	if (!n->dead && o->left >= PIECE_MIN)
		step(n);
}

static void over(struct node *n)
{
	struct scrub_own *o = &n->scrub.own;

	o->runs = false;
	o->wanted = o->again;
	o->ended_wall_ms = clock_wall_ms(n->env.clock);
	o->found = o->damage != 0;
	metric_set(M_SCRUB_LAST, o->ended_wall_ms / 1000);
	log_event(LOG_INFO, "scrubbed_node", "bytes=%" PRIu64 " ms=%" PRIu64 " damage=%u", o->bytes,
		  clock_ms(n->env.clock) - o->begun_ms, o->damage);
}

static void step(struct node *n)
{
	struct scrub_own *o = &n->scrub.own;

	if (o->reading || n->stopping || n->ckpt_shard != UINT32_MAX)
		return;
	if (o->twins_done && !journal_check_next(n->journal, &o->check)) {
		over(n);
		return;
	}
	o->reading = true;
	n->snap.works++;
	o->work = (struct disk_work){ .run = run, .done = done, .arg = n };
	n->env.disk->ops->work(n->env.disk, &o->work);
}

static void begin(struct node *n, uint64_t now_ms)
{
	struct scrub_own *o = &n->scrub.own;

	o->next_ms = now_ms + n->scrub.cfg.every_ms;
	o->runs = true;
	o->again = o->twins_done = false;
	o->begun_ms = now_ms;
	o->bytes = 0;
	o->damage = 0;
	o->why[0] = 0;
	journal_check_begin(n->journal, &o->check);
}

static bool due(struct node *n, uint64_t now_ms)
{
	struct scrub_own *o = &n->scrub.own;
	uint64_t every = n->scrub.cfg.every_ms;

	if (o->wanted || !every)
		return o->wanted;
	if (!o->next_ms)
		o->next_ms = now_ms + 1 + rand_below(n->env.rand, every);
	return now_ms >= o->next_ms;
}

static void renew(struct node *n, uint64_t now_ms)
{
	struct scrub_own *o = &n->scrub.own;
	bool waits;

	journal_renew(n->journal);
	waits = journal_renews(n->journal);
	if (waits == o->renews)
		return;
	o->renews = waits;
	metric_set(M_JOURNAL_CORRUPT, waits);
	if (waits)
		o->renews_ms = now_ms;
	else
		log_event(LOG_INFO, "journal_repaired", "ms=%" PRIu64, now_ms - o->renews_ms);
}

bool scrub_own_tick(struct node *n, uint64_t now_ms, uint64_t slice)
{
	struct scrub_own *o = &n->scrub.own;

	renew(n, now_ms);
	if (n->stopping)
		return o->runs;
	if (!o->runs && !n->scrub.pass && due(n, now_ms))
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
	n->scrub.own.again = n->scrub.own.runs;
	n->scrub.own.wanted = true;
}

void node_scrub_own_info(struct node *n, struct node_scrub_info *out, const char **why,
			 bool *renews)
{
	const struct scrub_own *o = &n->scrub.own;

	*out = (struct node_scrub_info){
		.waits = o->wanted,
		.runs = o->runs,
		.found = o->found,
		.bytes = o->bytes,
		.ms = o->runs ? clock_ms(n->env.clock) - o->begun_ms : 0,
		.ended_s = o->ended_wall_ms / 1000,
	};
	*why = o->why;
	*renews = o->renews;
}
