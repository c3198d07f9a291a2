/* Encodes and decodes the commands, queries and states of the consumer service. "lv" is a varint
 * length and that many bytes.
 *
 *   ID        auditor lv, name lv
 *   command   op u8, ID; fence, sequence, offset, leader epoch, members varints; metadata lv
 *   query     ID
 *   state     ID; offset + 1, lag, commit time, time of use, fence, sequence, time of renewal,
 *             time of locking, leader epoch, members, paused varints; metadata lv */
#include "base/cluster/slot.h"
#include "base/crypto/hash.h"
#include "services/audit/consumer_fsm.h"

#include <string.h>

_Static_assert(1 + CONSUMER_AUDITOR_MAX + 2 + CONSUMER_NAME_MAX <= QUERY_KEY_MAX,
	       "an ID must fit into a query");

static bool copy_name(char *out, size_t max, const void *name, size_t len)
{
	const uint8_t *p = name;
	size_t i;

	if (len > max)
		return false;
	for (i = 0; i < len; i++) {
		if (p[i] < ' ' || p[i] > '~')
			return false;
		out[i] = (char)p[i];
	}
	out[len] = 0;
	return true;
}

bool consumer_id_set(struct consumer_id *id, const char *auditor, const void *name, size_t name_len)
{
	memset(id, 0, sizeof *id);
	return name_len && copy_name(id->auditor, CONSUMER_AUDITOR_MAX, auditor, strlen(auditor)) &&
	       copy_name(id->name, CONSUMER_NAME_MAX, name, name_len);
}

static uint64_t consumer_home_key(const struct consumer_id *id)
{
	return xxh3(id->name, strlen(id->name)) | 1;
}

uint32_t consumer_home_shard(const struct consumer_id *id, uint32_t initial_shards)
{
	return slot_initial_shard(slot_of_key(consumer_home_key(id)), initial_shards);
}

static void put_id(struct buf *out, const struct consumer_id *id)
{
	buf_lv(out, id->auditor, strlen(id->auditor));
	buf_lv(out, id->name, strlen(id->name));
}

static void get_name(struct cursor *in, char *out, size_t max)
{
	size_t len;
	const uint8_t *p = cursor_lv(in, max, &len);

	in->bad |= !copy_name(out, max, p, len);
}

static void get_id(struct cursor *in, struct consumer_id *id)
{
	get_name(in, id->auditor, CONSUMER_AUDITOR_MAX);
	get_name(in, id->name, CONSUMER_NAME_MAX);
}

static struct cursor get_metadata(struct cursor *in)
{
	size_t len;
	const uint8_t *p = cursor_lv(in, CONSUMER_METADATA_MAX, &len);

	return cursor_of(p, len);
}

void consumer_cmd_encode(struct cmd *out, struct buf *body, const struct consumer_cmd *cmd)
{
	buf_clear(body);
	buf_u8(body, (uint8_t)cmd->op);
	put_id(body, &cmd->id);
	buf_varint(body, cmd->fence);
	buf_varint(body, cmd->sequence);
	buf_varint(body, cmd->offset);
	buf_varint(body, cmd->leader_epoch);
	buf_varint(body, cmd->members);
	buf_lv(body, cmd->metadata.p, cursor_left(&cmd->metadata));
	*out = (struct cmd){ .type = CMD_CONSUMER,
			     .account = consumer_home_key(&cmd->id),
			     .bytes = body->data,
			     .bytes_len = (uint32_t)body->len };
}

bool consumer_cmd_decode(struct consumer_cmd *cmd, const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len);

	memset(cmd, 0, sizeof *cmd);
	cmd->op = (enum consumer_op)cursor_u8(&in);
	get_id(&in, &cmd->id);
	cmd->fence = cursor_varint_max(&in, INT64_MAX);
	cmd->sequence = cursor_varint(&in);
	cmd->offset = cursor_varint_max(&in, U53_MAX);
	cmd->leader_epoch = (uint32_t)cursor_varint_max(&in, (uint64_t)INT32_MAX + 1);
	cmd->members = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	cmd->metadata = get_metadata(&in);
	return cursor_done(&in) && (cmd->id.name[0] || cmd->op == CONSUMER_INHERITED) &&
	       cmd->op >= CONSUMER_COMMIT && cmd->op <= CONSUMER_INHERITED;
}

void consumer_query(struct query *q, const struct consumer_id *id)
{
	struct buf key = BUF_INIT;

	put_id(&key, id);
	*q = (struct query){ .type = QUERY_CONSUMER,
			     .account = consumer_home_key(id),
			     .key_len = (uint8_t)key.len };
	memcpy(q->key, key.data, key.len);
	buf_release(&key);
}

bool consumer_query_decode(struct consumer_id *id, const struct query *q)
{
	struct cursor in = cursor_of(q->key, q->key_len);

	memset(id, 0, sizeof *id);
	get_id(&in, id);
	return cursor_done(&in);
}

void consumer_state_put(struct buf *out, const struct consumer_state *state)
{
	put_id(out, &state->id);
	buf_varint(out, state->offset + 1);
	buf_varint(out, state->lag);
	buf_varint(out, state->commit_ms);
	buf_varint(out, state->used_ms);
	buf_varint(out, state->fence);
	buf_varint(out, state->sequence);
	buf_varint(out, state->renewed_ms);
	buf_varint(out, state->locked_ms);
	buf_varint(out, state->leader_epoch);
	buf_varint(out, state->members);
	buf_varint(out, state->paused);
	buf_lv(out, state->metadata.p, cursor_left(&state->metadata));
}

int consumer_state_next(struct cursor *in, struct consumer_state *state)
{
	if (cursor_done(in))
		return 0;
	memset(state, 0, sizeof *state);
	get_id(in, &state->id);
	state->offset = cursor_varint_max(in, U53_MAX + 1) - 1;
	state->lag = cursor_varint_max(in, U53_MAX);
	state->commit_ms = cursor_varint_max(in, INT64_MAX);
	state->used_ms = cursor_varint_max(in, INT64_MAX);
	state->fence = cursor_varint(in);
	state->sequence = cursor_varint(in);
	state->renewed_ms = cursor_varint_max(in, INT64_MAX);
	state->locked_ms = cursor_varint_max(in, INT64_MAX);
	state->leader_epoch = (uint32_t)cursor_varint_max(in, (uint64_t)INT32_MAX + 1);
	state->members = (uint32_t)cursor_varint_max(in, UINT32_MAX);
	state->paused = cursor_varint_max(in, 1);
	state->metadata = get_metadata(in);
	return in->bad ? ERR_FORMAT : 1;
}

bool consumer_lease_valid(uint64_t since_ms, uint64_t now_ms)
{
	/* A start that is far in the future was stored while a clock was wrong. */
	return since_ms && since_ms + CONSUMER_LEASE_MS > now_ms &&
	       since_ms < now_ms + CONSUMER_LEASE_MS;
}
