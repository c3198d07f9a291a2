/* Reads and writes the state file of quipu-audit. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "tools/quipu-audit/reader/state.h"
#include "tools/quipu-audit/reader/state_file.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define STATE_MAGIC "quipu-audit-state/v1\n"
#define STATE_BYTES_MAX (MSGLOG_SHARDS_MAX * 300)
#define HASH_CHARS 44

void audit_state_put(struct buf *out, const struct audit_state *state)
{
	uint32_t i;

	buf_puts(out, STATE_MAGIC "cluster ");
	hex_append(out, state->cluster, sizeof state->cluster);
	buf_printf(out, "\nshards %u\n", state->shards);
	for (i = 0; i < state->shards; i++) {
		const struct shard_state *s = &state->shard[i];

		if (!s->signers.version)
			continue;
		buf_printf(out,
			   "shard %u epoch %u size %" PRIu64 " next %" PRIu64 " lamport %" PRIu64
			   " signers %" PRIu64 " ",
			   i, s->epoch, s->size, s->next, s->lamport, s->signers.version);
		base64_put(out, s->signers.hash, sizeof s->signers.hash);
		buf_puts(out, " root ");
		base64_put(out, s->root, sizeof s->root);
		buf_u8(out, '\n');
	}
}

static void expect(struct cursor *in, const char *literal)
{
	if (!note_skip(in, literal))
		in->bad = true;
}

static uint64_t get_number(struct cursor *in, const char *label, uint64_t max)
{
	expect(in, label);
	return note_get_number(in, max);
}

static void get_hash(struct cursor *in, const char *label, tlog_hash out)
{
	struct cursor text;
	const uint8_t *p;

	expect(in, label);
	p = cursor_bytes(in, HASH_CHARS);
	if (!p)
		return;
	text = cursor_of(p, HASH_CHARS);
	note_get_base64(&text, out, sizeof(tlog_hash));
	in->bad |= text.bad;
}

static void get_shard(struct cursor *in, struct shard_state *s)
{
	s->epoch = (uint32_t)get_number(in, " epoch ", UINT32_MAX);
	s->size = get_number(in, " size ", TLOG_SIZE_MAX);
	s->next = get_number(in, " next ", TLOG_SIZE_MAX);
	s->lamport = get_number(in, " lamport ", UINT64_MAX);
	s->signers.version = get_number(in, " signers ", TLOG_SIZE_MAX);
	get_hash(in, " ", s->signers.hash);
	get_hash(in, " root ", s->root);
	expect(in, "\n");
	in->bad |= !s->signers.version;
}

int audit_state_parse(struct audit_state *state, const void *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);
	uint64_t next_shard = 0, shard;
	unsigned line = 3;

	*state = (struct audit_state){ 0 };
	expect(&in, STATE_MAGIC "cluster ");
	note_get_hex(&in, state->cluster, sizeof state->cluster);
	state->shards = (uint32_t)get_number(&in, "\nshards ", MSGLOG_SHARDS_MAX);
	expect(&in, "\n");
	if (in.bad || !state->shards)
		return err_set(e, ERR_FORMAT, "not a state file of the message log");
	state->shard = xcalloc(state->shards, sizeof *state->shard);
	while (!in.bad && cursor_left(&in)) {
		line++;
		shard = get_number(&in, "shard ", state->shards - 1);
		in.bad |= shard < next_shard;
		if (!in.bad)
			get_shard(&in, &state->shard[shard]);
		next_shard = shard + 1;
	}
	if (!in.bad)
		return 0;
	audit_state_release(state);
	return err_set(e, ERR_FORMAT, "line %u is malformed", line);
}

void audit_state_release(struct audit_state *state)
{
	free(state->shard);
	state->shard = NULL;
}

void audit_state_extend(struct audit_state *state, uint32_t shards)
{
	if (shards > state->shards)
		state->shard = xrealloc(state->shard, shards * sizeof *state->shard);
	while (state->shards < shards)
		state->shard[state->shards++] = (struct shard_state){ 0 };
}

int audit_state_load(struct audit_state *state, const char *path, const struct msglog_trust *trust,
		     struct err *e)
{
	struct buf text = BUF_INIT;
	int rv;

	if (!state_file_exists(path)) {
		memcpy(state->cluster, trust->cluster, sizeof state->cluster);
		state->shards = trust->shards;
		state->shard = xcalloc(state->shards, sizeof *state->shard);
		return 0;
	}
	rv = state_file_read(path, STATE_BYTES_MAX, &text, e);
	if (!rv)
		rv = audit_state_parse(state, text.data, text.len, e);
	buf_release(&text);
	if (!rv && memcmp(state->cluster, trust->cluster, sizeof state->cluster)) {
		audit_state_release(state);
		rv = err_set(e, ERR_FORMAT, "it is for another cluster than the trust file");
	}
	if (!rv)
		audit_state_extend(state, trust->shards);
	return rv ? err_wrap(e, "cannot load the state file %s", path) : 0;
}

int audit_state_save(const struct audit_state *state, const char *path, struct err *e)
{
	struct buf text = BUF_INIT;
	int rv;

	audit_state_put(&text, state);
	rv = state_file_write(path, &text, e);
	buf_release(&text);
	return rv ? err_wrap(e, "cannot save the state file") : 0;
}
