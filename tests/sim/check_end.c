/* Final checks. Each replica's log must match the recorded history, and each acked message must
 * appear in it exactly once, in order, and have reached all of the recipient's devices. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/account/account_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* The records that one replica holds, in offset order. */
struct log {
	struct run *run;
	unsigned node;
	uint32_t shard;
	struct record_info *v;
	size_t n, cap;
};

static bool collect_record(void *arg, const struct record *rec)
{
	struct log *l = arg;

	if (l->n == l->cap) {
		l->cap = l->cap ? 2 * l->cap : 256;
		l->v = xrealloc(l->v, l->cap * sizeof *l->v);
	}
	record_info_init(&l->v[l->n++], rec, l->shard);
	return true;
}

static bool log_read(struct log *l)
{
	struct store *st = node_shard(l->run->cluster.nodes[l->node].node, l->shard)->store;
	struct err e = { 0 };

	if (bucket_sim_read_log(&l->run->cluster.bucket, st, collect_record, l, &e)) {
		run_fail(l->run, "node %u shard %u cannot be read: %s", l->node, l->shard, e.msg);
		return false;
	}
	if (store_trim_offset(st) + l->n != store_meta(st)->next_offset)
		run_fail(l->run, "node %u shard %u has %zu records, not %" PRIu64, l->node,
			 l->shard, l->n, store_meta(st)->next_offset - store_trim_offset(st));
	return true;
}

/* Compares two records, ignoring the payload if `a` is redacted. */
static bool same_record(const struct record_info *a, const struct record_info *b)
{
	return !memcmp(a->mid, b->mid, 16) && a->n == b->n && a->key == b->key &&
	       a->offset == b->offset && a->lamport == b->lamport && a->sender == b->sender &&
	       a->seq == b->seq && a->time_ms == b->time_ms &&
	       a->source_lamport == b->source_lamport && a->source_offset == b->source_offset &&
	       (a->redacted || a->body_hash == b->body_hash) && a->device == b->device &&
	       a->shard == b->shard && a->source_shard == b->source_shard && a->part == b->part &&
	       a->cls == b->cls && a->kind == b->kind;
}

/* Checks that each of the replica's records equals the one first applied at that offset. */
static void check_log_matches(const struct log *l, const struct history *h)
{
	size_t i;

	for (i = 0; i < l->n; i++) {
		const struct record_info *k = &l->v[i];

		if (k->offset >= h->n || !same_record(k, &h->v[k->offset])) {
			run_fail(l->run,
				 "shard %u: record %" PRIu64 " on node %u differs from the history",
				 l->shard, k->offset, l->node);
			return;
		}
	}
}

static struct sent_message *find_message(struct check *c, const struct record_info *k)
{
	struct sent_message *s = map_get(&c->sends, get_u64(k->mid));

	return s && !memcmp(s->mid, k->mid, 16) ? s : NULL;
}

/* Returns a pointer to the last message number seen for the record's device and inbox. */
static uint64_t *last_number(struct map *m, const struct record_info *k)
{
	uint64_t id[3] = { k->sender, k->device, k->key };
	uint64_t key = xxh3(id, sizeof id), *v = map_get(m, key);

	if (!v) {
		v = xcalloc(1, sizeof *v);
		map_put(m, key, v);
	}
	return v;
}

static void check_logged_message(struct check *c, const struct record_info *k, struct map *fifo)
{
	struct run *r = c->run;
	struct sent_message *s;

	if (k->kind >= RECORD_ERASE || group_workload_owns(c->run, k))
		return; /* internal records, and those that workload_groups.c checks */
	if (!k->cls)	/* a void uses up a sequence number but carries no message */
		return;
	s = find_message(c, k);
	if (!s) {
		run_fail(r, "shard %u offset %" PRIu64 " holds a message that was never sent",
			 k->shard, k->offset);
		return;
	}
	if (s->state == SEND_ABANDONED || s->state == SEND_REJECTED || s->to_unknown || !s->durable)
		run_fail(r, "message %" PRIu64 " is in the log although %s", s->number,
			 s->durable ? "it was rejected" : "it never left its device");
	if (k->sender != s->from || k->device != s->device || k->seq != s->seq ||
	    k->cls != s->cls || k->body_hash != s->body_hash ||
	    k->key != (k->part ? s->from : s->to))
		run_fail(r, "message %" PRIu64 " was altered in the log", s->number);
	if (k->part) {
		s->copies++;
		if (s->state == SEND_ACKED &&
		    (k->source_lamport != s->lamport || k->source_offset != s->offset ||
		     k->source_shard != s->shard))
			run_fail(r, "the sender's copy of message %" PRIu64 " has the wrong source",
				 s->number);
		return;
	}
	s->found++;
	if (s->state == SEND_ACKED &&
	    (k->lamport != s->lamport || k->offset != s->offset || k->shard != s->shard))
		run_fail(r, "message %" PRIu64 " is not at its acked position", s->number);
	if (k->lamport <= s->seen_lamport) {
		c->reordered++;
		run_fail(r,
			 "message %" PRIu64 " has timestamp %" PRIu64
			 ", but its sender had seen %" PRIu64,
			 s->number, k->lamport, s->seen_lamport);
	}
	if (s->number <= *last_number(fifo, k)) {
		c->reordered++;
		run_fail(r, "message %" PRIu64 " was overtaken by message %" PRIu64, s->number,
			 *last_number(fifo, k));
	}
	*last_number(fifo, k) = s->number;
}

static void check_devices(struct check *c, const struct record_info *k)
{
	struct run *r = c->run;
	int i = account_index(r, k->key);
	unsigned d;

	for (d = 0; i >= 0 && k->n && d < r->p.devices[i]; d++) {
		struct device *dev = r->devices[i][d];
		struct delivery *delivery = k->n < dev->inbox_cap ? &dev->inbox[k->n] : NULL;

		if (delivery && delivery->gap && !delivery->from)
			continue; /* history_check_gap() verified the gap */
		if (k->n > dev->last_n || !delivery || memcmp(delivery->mid, k->mid, 16)) {
			c->lost++;
			run_fail(r, "device %d.%u did not receive inbox number %" PRIu64, i, d + 1,
				 k->n);
			continue;
		}
		if (delivery->lamport != (k->part ? k->source_lamport : k->lamport))
			run_fail(
				r,
				"device %d.%u received a wrong timestamp for inbox number %" PRIu64,
				i, d + 1, k->n);
	}
}

static void check_messages(struct check *c)
{
	struct history all = history_merged(c->run);
	uint64_t last[ACCOUNTS_MAX] = { 0 };
	struct map fifo;

	map_init(&fifo);
	for (const struct record_info *x = all.v; x < all.v + all.n; x++) {
		int i = account_index(c->run, x->key);

		if (x->cls && i >= 0 && x->n != ++last[i])
			run_fail(c->run, "account %d: inbox number %" PRIu64 " instead of %" PRIu64,
				 i, x->n, last[i]);
		check_logged_message(c, x, &fifo);
		check_devices(c, x);
	}
	MAP_FOREACH(slot, &fifo)
		free(slot->val);
	map_release(&fifo);
	free(all.v);
}

static void check_shard(struct check *c, uint32_t shard)
{
	struct run *r = c->run;
	struct history *h = &r->history[shard];
	unsigned node;

	for (size_t k = 0; k < h->n; k++)
		if (h->v[k].offset != k || (k && h->v[k].lamport <= h->v[k - 1].lamport))
			run_fail(r, "shard %u: record %zu has a wrong offset or timestamp", shard,
				 k);
	for (node = 1; node <= r->cluster.cfg.nodes; node++) {
		struct log l = { r, node, shard, NULL, 0, 0 };

		/* A corrupt replica may lag behind or be unreadable. */
		if (r->cluster.nodes[node].corrupt)
			continue;
		if (log_read(&l))
			check_log_matches(&l, h);
		free(l.v);
	}
}

/* Checks that each cursor equals the inbox end, both in the shard and on the device. */
static void check_cursors(struct check *c)
{
	struct run *r = c->run;
	unsigned i, k;

	for (i = 0; i < r->p.accounts; i++) {
		uint32_t shard = node_shard_of(r->cluster.nodes[1].node, r->ids[i]);
		struct fsm *m = &node_shard(r->cluster.nodes[1].node, shard)->fsm;

		for (k = 0; k < r->p.devices[i]; k++) {
			struct device *d = r->devices[i][k];
			uint64_t cursor = account_device_cursor(m, d->account, d->device);

			if (cursor != account_inbox_end(m, d->account) ||
			    cursor != d->store.state.meta.cursor)
				run_fail(r,
					 "device %u.%u: cursor %" PRIu64 " in the shard, %" PRIu64
					 " stored, inbox end %" PRIu64,
					 i, k + 1, cursor, d->store.state.meta.cursor,
					 account_inbox_end(m, d->account));
		}
	}
}

void check_end(struct check *c)
{
	struct run *r = c->run;
	uint32_t shard;

	for (shard = 0; shard < node_shard_count(r->cluster.nodes[1].node); shard++)
		check_shard(c, shard);
	check_messages(c);
	check_cursors(c);
	MAP_FOREACH(slot, &c->sends) {
		struct sent_message *s = slot->val;
		int from = account_index(r, s->from);
		bool copied = (s->cls == 1 || s->cls == 3) && r->n_registered[from] > 1;

		if (s->state == SEND_ACKED && !s->found) {
			c->lost++;
			run_fail(r, "message %" PRIu64 " was acked but is lost", s->number);
		}
		if (s->found > 1 || s->copies > 1) {
			c->duplicated++;
			run_fail(r,
				 "message %" PRIu64
				 " appears %u times, and its sender's copy %u times",
				 s->number, s->found, s->copies);
		}
		if (s->state == SEND_ACKED && s->copies != copied)
			run_fail(r,
				 "message %" PRIu64
				 " was acked but has %u copies in its sender's inbox",
				 s->number, s->copies);
		if (s->state == SEND_PENDING)
			run_fail(r, "message %" PRIu64 " never received a response", s->number);
	}
}
