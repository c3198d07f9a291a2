/* The shards' positions cannot be read at one instant, and no shard is paused. They are therefore
 * read three times, and each protocol between shards gets the order that it tolerates
 * (docs/decisions/0087):
 *
 *   - Fan-out is repeated from where it was in the first reading. Every copy before that is in the
 *     second reading of its recipient's shard.
 *   - No slot move may take a step between the first and the third reading. A move's target has the
 *     position of the second, so it holds nothing that the source lacks, and the source still has
 *     the changes that the target needs.
 *   - The metadata shard has the position of the second reading too. Its key transparency log can
 *     then only be behind the accounts, which a lookup repairs.
 *
 * All other shards have the position of the third reading.
 *
 * While a shard has no leader, its position is unknown: a surviving replica may lack entries that
 * have had effects in other shards. The point is then *partial*. It is the previous point, in which
 * only those shards advance that cannot depend on the missing entries. */
#include "tools/quipuctl/backup/cut.h"
#include "base/clock.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "consensus/fsm/slot_fsm.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define COMPLETE_TIMEOUT_US 30000000ull
#define PARTIAL_TIMEOUT_US 3000000ull /* outlasts an election */

enum { FIRST, SECOND, THIRD, READINGS };

static const json_t *position_of(const json_t *reading, uint64_t shard)
{
	return json_array_get(json_object_get(reading, "shards"), shard);
}

/* Returns true between the freeze of a move's slots and their arrival. No shard could then apply a
 * restriction to them during a restore. */
static bool is_handing_over(const json_t *reading, const json_t *position)
{
	const json_t *target = position_of(reading, ctl_uint(position, "target"));

	return ctl_uint(position, "phase") == TRANSFER_FROZEN ||
	       (ctl_uint(position, "phase") == TRANSFER_RELEASED &&
		ctl_uint(target, "phase") == TRANSFER_IMPORTING);
}

static bool is_stable(json_t *const readings[READINGS])
{
	uint64_t shards = ctl_uint(position_of(readings[THIRD], 0), "shards");

	for (unsigned i = 0; i < READINGS; i++)
		if (!shards || json_array_size(json_object_get(readings[i], "shards")) != shards)
			return false;
	for (uint64_t shard = 0; shard < shards; shard++) {
		const json_t *position = position_of(readings[THIRD], shard);

		for (unsigned i = 0; i < THIRD; i++)
			if (strcmp(ctl_string(position_of(readings[i], shard), "move_state"),
				   ctl_string(position, "move_state")))
				return false;
		if (is_handing_over(readings[THIRD], position))
			return false;
	}
	return true;
}

/* Returns the first shard whose leader has not responded, or -1. */
static int find_leaderless(const json_t *reading)
{
	const json_t *position;
	size_t shard;

	json_array_foreach(json_object_get(reading, "shards"), shard, position)
		if (json_is_null(position))
			return (int)shard;
	return -1;
}

static struct backup_position parse_position(const json_t *o)
{
	struct backup_position position = {
		.index = ctl_uint(o, "index"),
		.records = ctl_uint(o, "records"),
		.restrictions = ctl_uint(o, "restrictions"),
		.move_state = strtoull(ctl_string(o, "move_state"), NULL, 16),
		.history = strtoull(ctl_string(o, "history"), NULL, 16),
	};

	hex_decode(position.root, sizeof position.root, ctl_string(o, "root"));
	return position;
}

static void put_position(struct buf *out, json_t *const readings[READINGS], uint32_t shard)
{
	uint64_t phase = ctl_uint(position_of(readings[THIRD], shard), "phase");
	bool early = phase == TRANSFER_IMPORTING || (shard == 0 && phase != TRANSFER_COPYING);
	struct backup_position position =
		parse_position(position_of(readings[early ? SECOND : THIRD], shard));

	position.fanout = ctl_uint(position_of(readings[FIRST], shard), "fanout");
	backup_position_put(out, &position);
}

/* `o` is the shard's current position, or null. The metadata shard stays, because its key
 * transparency log must not be ahead of any account. So does a shard that has taken part in a slot
 * move since the last complete point. Fan-out is repeated from that point in all shards. */
static void put_partial_position(struct buf *out, struct backup_position previous, const json_t *o,
				 uint32_t shard)
{
	struct backup_position position = parse_position(o);

	previous.restrictions = max_u64(previous.restrictions, position.restrictions);
	position.fanout = previous.fanout;
	if (!json_is_object(o) || shard == 0 || ctl_uint(o, "phase") != TRANSFER_NONE ||
	    position.move_state != previous.move_state)
		position = previous;
	backup_position_put(out, &position);
}

/* Completes the point whose positions are set. Returns 0 or ERR_FORMAT. */
static int finish_point(struct backup_cut *cut, const json_t *reading, struct err *e)
{
	struct buf encoded = BUF_INIT;
	struct backup_point decoded;
	const json_t *o;
	size_t i;
	bool valid;

	buf_clear(&cut->nodes);
	json_array_foreach(json_object_get(reading, "nodes"), i, o) {
		struct backup_node node = { .id = (uint16_t)ctl_uint(o, "id") };

		hex_decode(node.disk_id, sizeof node.disk_id, ctl_string(o, "disk_id"));
		snprintf(node.address, sizeof node.address, "%s", ctl_string(o, "address"));
		backup_node_put(&cut->nodes, &node);
	}
	cut->point.level = (uint32_t)ctl_uint(reading, "level");
	cut->point.positions = buf_bytes(&cut->positions);
	cut->point.nodes = buf_bytes(&cut->nodes);
	backup_point_put(&encoded, &cut->point);
	valid = backup_point_get(&decoded, encoded.data, encoded.len);
	buf_release(&encoded);
	return valid ? 0 : err_set(e, ERR_FORMAT, "invalid response to backup-positions");
}

/* Devices repeat only the messages after a point's time, and operators only the restrictions after
 * it. A time that is too early is harmless, so the earlier of the two clocks counts. */
static uint64_t time_of(const json_t *reading, uint64_t now_ms)
{
	return min_u64(now_ms, ctl_uint(reading, "time_ms"));
}

static int build_complete(struct backup_cut *cut, json_t *const readings[READINGS], uint64_t now_ms,
			  struct err *e)
{
	buf_clear(&cut->positions);
	for (uint32_t i = 0; position_of(readings[THIRD], i); i++)
		put_position(&cut->positions, readings, i);
	cut->point.time_ms = time_of(readings[FIRST], now_ms);
	cut->point.partial_ms = 0;
	return finish_point(cut, readings[THIRD], e);
}

static int build_partial(struct backup_cut *cut, const json_t *reading, uint64_t now_ms,
			 struct err *e)
{
	struct buf previous = cut->positions;
	struct bytes list = buf_bytes(&previous);
	struct backup_position position;

	cut->positions = (struct buf)BUF_INIT;
	for (uint32_t i = 0; backup_position_next(&list, &position); i++)
		put_partial_position(&cut->positions, position, position_of(reading, i), i);
	buf_release(&previous);
	cut->point.partial_ms = time_of(reading, now_ms);
	if (!cut->started_us) {
		uint64_t time_ms = time_of(reading, clock_wall_ms(&clock_real));
		uint64_t age_ms = time_ms - min_u64(time_ms, cut->point.time_ms);

		/* Only differences of this time matter, so it may wrap around. */
		cut->started_us = clock_us(&clock_real) - age_ms * 1000;
	}
	return finish_point(cut, reading, e);
}

/* Sets *reading to the latest one. Returns ERR_AGAIN if the point cannot be complete now. */
static int attempt_cut(struct backup_cut *cut, struct backup_source *source, json_t **reading,
		       struct failure *f)
{
	uint64_t now_ms = clock_wall_ms(&clock_real), now_us = clock_us(&clock_real);
	json_t *readings[READINGS] = { NULL };
	int rv = 0, leaderless = -1;

	for (unsigned i = 0; !rv && leaderless < 0 && i < READINGS; i++) {
		rv = source_call_any(source, ctl_request("backup-positions"), &readings[i], f);
		json_decref(*reading);
		*reading = json_incref(readings[i]);
		leaderless = find_leaderless(readings[i]);
	}
	if (leaderless >= 0) { /* Another node may reach it. */
		source->preferred = (source->preferred + 1) % source->n_nodes;
		rv = err_set(&f->err, ERR_AGAIN, "the leader of shard %d does not respond",
			     leaderless);
	} else if (!rv && !is_stable(readings)) {
		rv = err_set(&f->err, ERR_AGAIN, "slots are being handed over between shards");
	} else if (!rv) {
		rv = build_complete(cut, readings, now_ms, &f->err);
		cut->started_us = now_us;
	}
	if (rv == ERR_AGAIN)
		snprintf(f->name, sizeof f->name, leaderless >= 0 ? "unavailable" : "busy");
	for (unsigned i = 0; i < READINGS; i++)
		json_decref(readings[i]);
	return rv;
}

int cut_take(struct backup_cut *cut, struct backup_source *source, bool allow_partial,
	     struct failure *f)
{
	uint64_t started_ms = clock_wall_ms(&clock_real);
	uint64_t deadline_us = clock_us(&clock_real) +
			       (allow_partial ? PARTIAL_TIMEOUT_US : COMPLETE_TIMEOUT_US);
	json_t *reading = NULL;
	int rv;

	while ((rv = attempt_cut(cut, source, &reading, f)) == ERR_AGAIN &&
	       clock_us(&clock_real) < deadline_us)
		usleep(SOURCE_POLL_DELAY_US);
	if (rv == ERR_AGAIN && allow_partial) {
		if (!cut->point.partial_ms)
			fprintf(stderr, "quipuctl: warning: only some shards advance: %s\n",
				f->err.msg);
		rv = build_partial(cut, reading, started_ms, &f->err);
	}
	json_decref(reading);
	return rv ? err_wrap(&f->err, "cannot choose a restore point") : 0;
}

void cut_assign(struct backup_cut *cut, const struct backup_point *point)
{
	buf_clear(&cut->positions);
	buf_put(&cut->positions, point->positions.data, point->positions.len);
	buf_clear(&cut->nodes);
	buf_put(&cut->nodes, point->nodes.data, point->nodes.len);
	cut->point = *point;
	cut->point.positions = buf_bytes(&cut->positions);
	cut->point.nodes = buf_bytes(&cut->nodes);
	cut->started_us = 0; /* The age is unknown until cut_take() has read the cluster's time. */
}

void cut_release(struct backup_cut *cut)
{
	buf_release(&cut->positions);
	buf_release(&cut->nodes);
}
