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
 * All other shards have the position of the third reading. */
#include "tools/quipuctl/backup/cut.h"
#include "base/clock.h"
#include "base/codec/hex.h"
#include "consensus/fsm/slot_fsm.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define STABLE_TIMEOUT_US 30000000ull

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

static void put_position(struct buf *out, json_t *const readings[READINGS], uint32_t shard)
{
	uint64_t phase = ctl_uint(position_of(readings[THIRD], shard), "phase");
	bool early = phase == TRANSFER_IMPORTING || (shard == 0 && phase != TRANSFER_COPYING);
	const json_t *o = position_of(readings[early ? SECOND : THIRD], shard);
	struct backup_position position = {
		.index = ctl_uint(o, "index"),
		.records = ctl_uint(o, "records"),
		.restrictions = ctl_uint(o, "restrictions"),
		.fanout = ctl_uint(position_of(readings[FIRST], shard), "fanout"),
	};

	hex_decode(position.root, sizeof position.root, ctl_string(o, "root"));
	backup_position_put(out, &position);
}

/* Returns false if the responses were invalid. */
static bool build_point(struct backup_cut *cut, json_t *const readings[READINGS])
{
	struct buf encoded = BUF_INIT;
	struct backup_point decoded;
	const json_t *o;
	size_t i;
	bool valid;

	buf_clear(&cut->positions);
	buf_clear(&cut->nodes);
	json_array_foreach(json_object_get(readings[THIRD], "shards"), i, o)
		put_position(&cut->positions, readings, (uint32_t)i);
	json_array_foreach(json_object_get(readings[THIRD], "nodes"), i, o) {
		struct backup_node node = { .id = (uint16_t)ctl_uint(o, "id") };

		hex_decode(node.disk_id, sizeof node.disk_id, ctl_string(o, "disk_id"));
		snprintf(node.address, sizeof node.address, "%s", ctl_string(o, "address"));
		backup_node_put(&cut->nodes, &node);
	}
	cut->point.level = (uint32_t)ctl_uint(readings[THIRD], "level");
	cut->point.positions = buf_bytes(&cut->positions);
	cut->point.nodes = buf_bytes(&cut->nodes);
	backup_point_put(&encoded, &cut->point);
	valid = backup_point_get(&decoded, encoded.data, encoded.len);
	buf_release(&encoded);
	return valid;
}

/* Returns ERR_AGAIN if a slot move has interfered. */
static int attempt_cut(struct backup_cut *cut, struct backup_source *source, struct failure *f)
{
	json_t *readings[READINGS] = { NULL };
	int rv = 0;

	cut->point.time_ms = clock_wall_ms(&clock_real);
	cut->started_us = clock_us(&clock_real);
	for (unsigned i = 0; !rv && i < READINGS; i++)
		rv = source_call_any(source, ctl_request("backup-positions"), &readings[i], f);
	if (!rv && !is_stable(readings))
		rv = err_set(&f->err, ERR_AGAIN, "slots are being handed over between shards");
	else if (!rv && !build_point(cut, readings))
		rv = err_set(&f->err, ERR_FORMAT, "invalid response to backup-positions");
	for (unsigned i = 0; i < READINGS; i++)
		json_decref(readings[i]);
	return rv;
}

int cut_take(struct backup_cut *cut, struct backup_source *source, struct failure *f)
{
	uint64_t deadline_us = clock_us(&clock_real) + STABLE_TIMEOUT_US;
	int rv;

	while ((rv = attempt_cut(cut, source, f)) == ERR_AGAIN &&
	       clock_us(&clock_real) < deadline_us)
		usleep(SOURCE_POLL_DELAY_US);
	if (rv == ERR_AGAIN)
		snprintf(f->name, sizeof f->name, "busy");
	return rv ? err_wrap(&f->err, "cannot choose a restore point") : 0;
}

void cut_release(struct backup_cut *cut)
{
	buf_release(&cut->positions);
	buf_release(&cut->nodes);
}
