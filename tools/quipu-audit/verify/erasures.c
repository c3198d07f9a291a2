/* Determines the state of each erasure. See erasures.h. */
#include "tools/quipu-audit/verify/erasures.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/map.h"
#include "base/minmax.h"
#include "base/timestamp.h"
#include "services/account/account.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct held_account {
	unsigned n_holds;
	uint64_t released_ms; /* of the latest release */
};

/* The attestations of one shard. Only those of the latest signer set and round so far count. */
struct shard_progress {
	uint64_t signers_version; /* of the latest RECORD_SIGNERS, or 0 */
	uint64_t round;
	struct msglog_signers set;
	struct msglog_signers current; /* The set of the latest checkpoint. */
	uint64_t size[MSGLOG_SIGNERS_MAX], time_s[MSGLOG_SIGNERS_MAX]; /* per member */
	struct erasure_part **committed; /* the parts that await attestations */
	size_t n_committed, cap;
	uint64_t now_ms; /* see erasures_set_time() */
};

struct erasures {
	uint64_t deadline_ms;
	bool knows_holds;
	struct map payloads;	       /* key -> count */
	struct map payloads_by_sender; /* pair_key() -> count, at least for held senders */
	struct map holds;	       /* account -> struct held_account */
	struct map parts;	       /* account -> its earliest struct erasure_part */
	struct map shards;	       /* shard -> struct shard_progress */
};

struct erasures *erasures_new(uint64_t deadline_ms, bool knows_holds)
{
	struct erasures *x = xcalloc(1, sizeof *x);

	x->deadline_ms = deadline_ms;
	x->knows_holds = knows_holds;
	map_init(&x->payloads);
	map_init(&x->payloads_by_sender);
	map_init(&x->holds);
	map_init(&x->parts);
	map_init(&x->shards);
	return x;
}

void erasures_free(struct erasures *x)
{
	MAP_FOREACH(slot, &x->holds)
		free(slot->val);
	MAP_FOREACH(slot, &x->parts)
		for (struct erasure_part *part = slot->val, *next; part; part = next) {
			next = part->next;
			free(part);
		}
	MAP_FOREACH(slot, &x->shards) {
		free(((struct shard_progress *)slot->val)->committed);
		free(slot->val);
	}
	map_release(&x->payloads);
	map_release(&x->payloads_by_sender);
	map_release(&x->holds);
	map_release(&x->parts);
	map_release(&x->shards);
	free(x);
}

void erasures_begin_pass(struct erasures *x)
{
	map_release(&x->payloads);
	map_release(&x->payloads_by_sender);
	map_init(&x->payloads);
	map_init(&x->payloads_by_sender);
}

/* Returns the map's value for `key`, which starts as `size` zero bytes. */
static void *get_or_add(struct map *map, uint64_t key, size_t size)
{
	if (!map_get(map, key))
		map_put(map, key, xcalloc(1, size));
	return map_get(map, key);
}

/* ---- Records ----------------------------------------------------------------------------- */

/* A record that cannot be decoded must not prolong a deferral, so it counts as a release. */
static void add_hold(struct erasures *x, const struct record *r)
{
	struct held_account *held = get_or_add(&x->holds, r->key, sizeof *held);
	struct hold hold;

	if (hold_get(&hold, r->payload, r->payload_len) && !hold.released) {
		held->n_holds++;
	} else if (held->n_holds) {
		held->n_holds--;
		held->released_ms = r->time_ms;
	}
}

/* Returns the unfinished part of the record's account in the shard, or starts one. A slot move can
 * start a part without a RECORD_ERASE, also in a shard that has finished one before. */
static struct erasure_part *find_part(struct erasures *x, uint32_t shard, const struct record *r)
{
	struct erasure_part *first = map_get(&x->parts, r->key), *part;

	for (part = first; part; part = part->next)
		if (part->shard == shard && part->step < PART_COMMITTED)
			return part;
	part = xcalloc(1, sizeof *part);
	*part = (struct erasure_part){ .shard = shard, .offset = r->offset, .time_ms = r->time_ms };
	if (first && first->time_ms <= r->time_ms) {
		part->next = first->next;
		first->next = part;
	} else {
		part->next = first;
		map_put(&x->parts, r->key, part);
	}
	return part;
}

static void add_step(struct erasures *x, uint32_t shard, const struct record *r)
{
	struct shard_progress *progress = get_or_add(&x->shards, shard, sizeof *progress);
	struct erasure_part *part = find_part(x, shard, r);

	if (r->kind == RECORD_ERASE_DEFERRED) {
		part->step = PART_DEFERRED;
		part->held_by = r->sender;
	} else if (r->kind == RECORD_ERASE_COMMITTED) {
		part->step = PART_COMMITTED;
		part->committed = r->offset;
		ARRAY_MAKE_ROOM(progress->committed, progress->n_committed, progress->cap, 16);
		progress->committed[progress->n_committed++] = part;
	}
}

/* Completes the parts that all members of the set have attested, as of the record `r`. */
static void complete_parts(struct shard_progress *progress, const struct record *r)
{
	uint64_t size = UINT64_MAX, time_s = 0;
	size_t done = 0;

	for (unsigned i = 0; i < progress->set.n; i++) {
		size = min_u64(size, progress->size[i]);
		time_s = max_u64(time_s, progress->time_s[i]);
	}
	for (; done < progress->n_committed && progress->committed[done]->committed < size;
	     done++) {
		struct erasure_part *part = progress->committed[done];

		part->step = PART_ATTESTED;
		part->attested_s = time_s;
		part->attested = r->offset;
		part->logged_ms = r->time_ms;
		for (; part->n_nodes < progress->set.n; part->n_nodes++)
			part->nodes[part->n_nodes] = progress->set.signer[part->n_nodes].node;
	}
	progress->n_committed -= done;
	if (done)
		memmove(progress->committed, progress->committed + done,
			progress->n_committed * sizeof *progress->committed);
}

/* An invalid attestation is ignored, so the erasure becomes overdue. */
static enum finding_class add_attestation(struct erasures *x, struct reader *reader,
					  const struct record *r)
{
	struct shard_progress *progress = get_or_add(&x->shards, reader->shard, sizeof *progress);
	struct msglog_attestation a;
	struct msglog_signers set = progress->set;

	if (msglog_attestation_parse(&a, r->payload, r->payload_len, NULL) ||
	    a.note.size > r->offset ||
	    (a.signers_version == set.version && a.round < progress->round) ||
	    a.signers_version < max_u64(set.version, progress->signers_version) ||
	    a.signers_version > reader->signers.version)
		return FINDING_NONE;
	if (a.signers_version > set.version && reader_get_signers(reader, a.signers_version, &set))
		return reader->finding.class;
	if (msglog_attestation_verify(&a, &set, NULL))
		return FINDING_NONE;
	if (set.version > progress->set.version || a.round > progress->round) {
		progress->set = set;
		progress->round = a.round;
		memset(progress->size, 0, sizeof progress->size);
	}
	if (a.note.size > progress->size[a.member]) {
		progress->size[a.member] = a.note.size;
		progress->time_s[a.member] = a.time_s;
	}
	complete_parts(progress, r);
	return FINDING_NONE;
}

static void add_signers(struct erasures *x, uint32_t shard, const struct record *r)
{
	struct shard_progress *progress = get_or_add(&x->shards, shard, sizeof *progress);
	struct msglog_signers set;

	if (!msglog_signers_parse(&set, r->payload, r->payload_len, NULL))
		progress->signers_version = set.version;
}

static bool is_held(const struct erasures *x, uint64_t account)
{
	const struct held_account *held = map_get(&x->holds, account);

	return held && held->n_holds;
}

static uint64_t pair_key(uint64_t key, uint64_t sender)
{
	return xxh3((const uint64_t[]){ key, sender }, 16);
}

static void increment(struct map *counters, uint64_t key)
{
	map_put(counters, key, (void *)((uintptr_t)map_get(counters, key) + 1));
}

void erasures_count_payload(struct erasures *x, uint32_t shard, const struct record *r)
{
	if (!r->n || r->flags & RECORD_REDACTED)
		return;
	increment(&x->payloads, r->key);
	/* The holds are known only at the end of shard 0. */
	if (shard == 0 || map_get(&x->holds, r->sender))
		increment(&x->payloads_by_sender, pair_key(r->key, r->sender));
}

enum finding_class erasures_add(struct erasures *x, struct reader *reader, const struct record *r)
{
	if (record_is_permanent(r->kind)) {
		struct shard_progress *progress = get_or_add(&x->shards, reader->shard,
							     sizeof *progress);

		progress->current = reader->signers;
	}
	switch (r->kind) {
	case RECORD_HOLD:
		if (reader->shard == 0)
			add_hold(x, r);
		break;
	case RECORD_ERASE:
	case RECORD_ERASE_DEFERRED:
	case RECORD_ERASE_COMMITTED:
		add_step(x, reader->shard, r);
		break;
	case RECORD_SIGNERS:
		add_signers(x, reader->shard, r);
		break;
	case RECORD_ATTESTATION:
		return add_attestation(x, reader, r);
	default:
		erasures_count_payload(x, reader->shard, r);
	}
	return FINDING_NONE;
}

void erasures_set_time(struct erasures *x, uint32_t shard, uint64_t now_ms)
{
	struct shard_progress *progress = get_or_add(&x->shards, shard, sizeof *progress);

	progress->now_ms = now_ms;
}

/* ---- States ------------------------------------------------------------------------------ */

/* Returns true if holds justify all payloads in the inbox of a deferred erasure. */
static bool are_all_held(const struct erasures *x, const struct erasure_status *s)
{
	uint64_t held = 0;

	if (!x->knows_holds || is_held(x, s->account))
		return true;
	MAP_FOREACH(slot, &x->holds)
		if (is_held(x, slot->key))
			held += (uintptr_t)map_get(&x->payloads_by_sender,
						   pair_key(s->account, slot->key));
	return held >= s->payloads;
}

/* Returns when the latest hold ended that had kept some of the payloads in an inbox. */
static uint64_t latest_release_ms(const struct erasures *x, uint64_t account)
{
	uint64_t latest_ms = 0;

	MAP_FOREACH(slot, &x->holds)
		if (slot->key == account ||
		    map_get(&x->payloads_by_sender, pair_key(account, slot->key)))
			latest_ms = max_u64(latest_ms,
					    ((const struct held_account *)slot->val)->released_ms);
	return latest_ms;
}

static void find_pending(const struct erasures *x, struct erasure_status *s)
{
	const struct shard_progress *progress;

	s->pending = s->parts;
	while (s->pending && s->pending->step == PART_ATTESTED)
		s->pending = s->pending->next;
	if (!s->pending || s->pending->step != PART_COMMITTED)
		return;
	progress = map_get(&x->shards, s->pending->shard);
	for (unsigned i = 0; i < progress->current.n; i++)
		if (progress->set.version != progress->current.version ||
		    progress->size[i] <= s->pending->committed)
			s->awaited[s->n_awaited++] = progress->current.signer[i].node;
}

static struct erasure_status get_status(const struct erasures *x, uint64_t account,
					const struct erasure_part *parts)
{
	struct erasure_status s = { .account = account,
				    .parts = parts,
				    .payloads = (uintptr_t)map_get(&x->payloads, account) };
	uint64_t due_from_ms = 0, now_ms = UINT64_MAX;
	bool unfinished = false;

	for (const struct erasure_part *part = parts; part; part = part->next) {
		const struct held_account *held = map_get(&x->holds, part->held_by);
		const struct shard_progress *progress = map_get(&x->shards, part->shard);

		now_ms = min_u64(now_ms, progress->now_ms);
		due_from_ms = max_u64(due_from_ms,
				      max_u64(part->time_ms, held ? held->released_ms : 0));
		if (part->step == PART_DEFERRED && (!x->knows_holds || is_held(x, part->held_by)))
			s.held_by = part->held_by;
		else
			unfinished |= part->step != PART_ATTESTED;
	}
	if (s.held_by && !unfinished)
		due_from_ms = max_u64(due_from_ms, latest_release_ms(x, account));
	if (unfinished || (s.payloads && !(s.held_by && are_all_held(x, &s))))
		s.state = now_ms > due_from_ms + x->deadline_ms ? ERASURE_OVERDUE :
								  ERASURE_IN_PROGRESS;
	else
		s.state = s.held_by ? ERASURE_DEFERRED : ERASURE_COMPLETE;
	find_pending(x, &s);
	return s;
}

static int by_urgency(const void *left, const void *right)
{
	const struct erasure_status *a = left, *b = right;

	if (a->state != b->state)
		return (int)b->state - (int)a->state;
	if (a->parts->time_ms != b->parts->time_ms)
		return a->parts->time_ms < b->parts->time_ms ? 1 : -1;
	return (a->account > b->account) - (a->account < b->account);
}

struct erasure_status *erasures_list(const struct erasures *x, size_t *n)
{
	struct erasure_status *list = xcalloc(x->parts.len + 1, sizeof *list);

	*n = 0;
	MAP_FOREACH(slot, &x->parts)
		list[(*n)++] = get_status(x, slot->key, slot->val);
	qsort(list, *n, sizeof *list, by_urgency);
	return list;
}

const char *erasure_state_name(enum erasure_state state)
{
	static const char *const names[] = { [ERASURE_COMPLETE] = "complete",
					     [ERASURE_DEFERRED] = "deferred",
					     [ERASURE_IN_PROGRESS] = "in-progress",
					     [ERASURE_OVERDUE] = "overdue" };

	return names[state];
}

static void describe_pending(struct buf *out, const struct erasure_status *s)
{
	if (s->pending->step != PART_COMMITTED) {
		buf_printf(out, ", because the leader of shard %u has not ordered the deletions",
			   s->pending->shard);
		return;
	}
	buf_printf(out, ", because shard %u lacks the attestation of ", s->pending->shard);
	for (unsigned i = 0; i < s->n_awaited; i++)
		buf_printf(out, "%snode %u", i ? " and " : "", s->awaited[i]);
}

void erasure_describe(struct buf *out, const struct erasure_status *s)
{
	char time[TIMESTAMP_SIZE];

	buf_printf(out, "the erasure of account %016" PRIx64 " at %s is ", s->account,
		   timestamp_format(time, min_u64(s->parts->time_ms, CLOCK_UNIX_MAX_MS)));
	if (s->state == ERASURE_COMPLETE) {
		buf_puts(out, "complete");
		return;
	}
	if (s->state == ERASURE_DEFERRED)
		buf_printf(out, "deferred by a hold on account %016" PRIx64, s->held_by);
	else
		buf_puts(out, s->state == ERASURE_OVERDUE ? "overdue" : "in progress");
	if (s->state != ERASURE_DEFERRED && s->pending)
		describe_pending(out, s);
	buf_printf(out, " (payloads still readable: %" PRIu64 ")", s->payloads);
}
