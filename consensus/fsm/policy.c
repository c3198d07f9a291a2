/* Stores the retention policy (policy.h) in two rows of SYSTEM_TABLE_RETAIN: "policy", and "held"
 * with the list of keys. */
#include "consensus/fsm/policy.h"
#include "base/minmax.h"
#include "consensus/fsm/fsm_impl.h"
#include "consensus/fsm/restriction.h"

#include <string.h>

#define CONSUMER_HOLD_DEFAULT_MS (7 * 86400 * 1000ull)

struct policy_row {
	uint64_t version, ttl_ms, minimum_ms, consumer_hold_ms;
	uint64_t distributed, distributed_epoch; /* see struct policy_result */
} PACKED;

static struct policy_row load_policy(struct fsm *m)
{
	const struct policy_row *row = row_get(m->store, SYSTEM_TABLE_RETAIN, "policy", 6, NULL);

	return row ? *row :
		     (struct policy_row){ .ttl_ms = TTL_MAX_S * 1000ull,
					  .consumer_hold_ms = CONSUMER_HOLD_DEFAULT_MS };
}

static void save_policy(struct fsm *m, const struct policy_row *policy)
{
	row_set(m->store, SYSTEM_TABLE_RETAIN, "policy", 6, policy, sizeof *policy);
}

/* The version follows the time, so that it exceeds the versions of the other shards even after an
 * unsafe recovery has rewound the metadata shard. */
static void save_changed_policy(struct fsm *m, struct policy_row *policy)
{
	policy->version = max_u64(policy->version + 1, min_u64(m->time_ms, U53_MAX / 2));
	save_policy(m, policy);
	fsm_invalidate_scans(m);
}

void policy_touch(struct fsm *m)
{
	struct policy_row policy = load_policy(m);

	save_changed_policy(m, &policy);
}

uint64_t fsm_ttl_ms(struct fsm *m)
{
	return load_policy(m).ttl_ms;
}

uint64_t fsm_minimum_retention_ms(struct fsm *m)
{
	return load_policy(m).minimum_ms;
}

uint64_t fsm_consumer_hold_ms(struct fsm *m)
{
	return load_policy(m).consumer_hold_ms;
}

struct policy_result policy_status(struct fsm *m)
{
	struct policy_row policy = load_policy(m);

	return (struct policy_result){ policy.version, policy.distributed,
				       policy.distributed_epoch };
}

int policy_apply_change(struct fsm *m, const struct cmd_retain *c)
{
	struct policy_row policy = load_policy(m);

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	if (c->op == RETAIN_DISTRIBUTED) {
		policy.distributed = c->version;
		policy.distributed_epoch = c->epoch;
		save_policy(m, &policy);
		return FSM_OK;
	}
	if (c->op == RETAIN_TTL) {
		policy.ttl_ms = c->ttl_ms;
	} else if (c->op == RETAIN_CONSUMER_HOLD) {
		policy.consumer_hold_ms = c->ttl_ms;
	} else {
		policy.minimum_ms = c->ttl_ms;
		restriction_record_system(m, (struct restriction){ .subject = "minimum retention" },
					  &(struct system_cmd){ SYSTEM_CMD_RETAIN, .retain = *c });
	}
	save_changed_policy(m, &policy);
	return FSM_OK;
}

/* ---- Held keys --------------------------------------------------------------------------- */

struct bytes policy_held_keys(struct fsm *m)
{
	uint32_t len;
	const void *row = row_get(m->store, SYSTEM_TABLE_RETAIN, "held", 4, &len);

	return row ? bytes_of(row, len) : bytes_text("");
}

struct bytes policy_copy_held_keys(struct fsm *m, struct buf *out)
{
	struct bytes keys = policy_held_keys(m);

	buf_put(out, keys.data, keys.len);
	return buf_bytes(out);
}

static void save_held_keys(struct fsm *m, struct bytes keys)
{
	if (keys.len)
		row_set(m->store, SYSTEM_TABLE_RETAIN, "held", 4, keys.data, keys.len);
	else
		row_del(m->store, SYSTEM_TABLE_RETAIN, "held", 4);
}

/* Returns the byte position of the first key that is not less than `key`. */
static size_t lower_bound(struct bytes keys, uint64_t key)
{
	size_t low = 0, high = keys.len / 8;

	while (low < high) {
		size_t middle = (low + high) / 2;

		if (get_u64(keys.data + 8 * middle) < key)
			low = middle + 1;
		else
			high = middle;
	}
	return 8 * low;
}

bool held_keys_contain(struct bytes keys, uint64_t key)
{
	size_t at = lower_bound(keys, key);

	return at < keys.len && get_u64(keys.data + at) == key;
}

bool policy_set_held(struct fsm *m, uint64_t key, bool held)
{
	struct bytes keys = policy_held_keys(m);
	size_t at = lower_bound(keys, key), rest = held ? at : at + 8;
	struct buf changed = BUF_INIT;

	if (held_keys_contain(keys, key) == held)
		return true;
	if (held && keys.len / 8 >= HELD_KEYS_MAX)
		return false;
	buf_put(&changed, keys.data, at);
	if (held)
		buf_u64(&changed, key);
	buf_put(&changed, keys.data + rest, keys.len - rest);
	save_held_keys(m, buf_bytes(&changed));
	buf_release(&changed);
	policy_touch(m);
	return true;
}

/* ---- Copies ------------------------------------------------------------------------------ */

void policy_encode_command(struct fsm *m, struct buf *out)
{
	struct policy_row row = load_policy(m);

	system_cmd_encode(out, &(struct system_cmd){
				       SYSTEM_CMD_POLICY,
				       .policy = { row.version, row.ttl_ms, row.minimum_ms,
						   row.consumer_hold_ms, policy_held_keys(m) } });
}

int policy_apply_copy(struct fsm *m, const struct retention_policy *p)
{
	if (m->shard == 0)
		return FSM_BAD_REQUEST;
	if (p->version <= load_policy(m).version)
		return FSM_OK;
	save_policy(m, &(struct policy_row){ p->version, p->ttl_ms, p->minimum_ms,
					     .consumer_hold_ms = p->consumer_hold_ms });
	save_held_keys(m, p->held);
	fsm_invalidate_scans(m);
	return FSM_OK;
}
