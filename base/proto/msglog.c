/* Encodes and verifies the checkpoints, signer sets and trust files of the message log. */
#include "base/proto/msglog.h"
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- Names ------------------------------------------------------------------------------- */

static void format_origin(char out[NOTE_NAME_MAX], const struct msglog_id *id, const char *kind)
{
	char cluster[33];

	snprintf(out, NOTE_NAME_MAX, "quipu/%s/%s/%u/%u-of-%u",
		 hex_encode(cluster, id->cluster, 16), kind, id->epoch, id->shard, id->shards);
}

static bool parse_origin(struct msglog_id *id, const char *origin, const char *kind)
{
	struct cursor in = cursor_of(origin, strlen(origin));

	in.bad |= !note_skip(&in, "quipu/");
	note_get_hex(&in, id->cluster, 16);
	in.bad |= !note_skip(&in, "/") || !note_skip(&in, kind) || !note_skip(&in, "/");
	id->epoch = (uint32_t)note_get_number(&in, UINT32_MAX);
	in.bad |= !note_skip(&in, "/");
	id->shard = (uint32_t)note_get_number(&in, MSGLOG_SHARDS_MAX);
	in.bad |= !note_skip(&in, "-of-");
	id->shards = (uint32_t)note_get_number(&in, MSGLOG_SHARDS_MAX);
	return cursor_done(&in) && id->shard < MSGLOG_SHARDS_MAX && id->shards;
}

void msglog_origin(char out[NOTE_NAME_MAX], const struct msglog_id *id)
{
	format_origin(out, id, "messages");
}

struct note_key msglog_log_key(const struct msglog_id *id, const uint8_t public[SIGN_PUBLIC_LEN])
{
	struct note_key key = { .type = NOTE_ED25519 };

	msglog_origin(key.name, id);
	memcpy(key.public, public, SIGN_PUBLIC_LEN);
	return key;
}

struct note_key msglog_node_key(const uint8_t cluster[16], unsigned node,
				const uint8_t public[SIGN_PUBLIC_LEN])
{
	struct note_key key = { .type = NOTE_COSIGNATURE };
	char hex[33];

	snprintf(key.name, sizeof key.name, "quipu/%s/node/%u", hex_encode(hex, cluster, 16), node);
	memcpy(key.public, public, SIGN_PUBLIC_LEN);
	return key;
}

/* ---- Signer sets ------------------------------------------------------------------------- */

static void put_pin(struct buf *out, const struct msglog_pin *pin)
{
	buf_printf(out, " %" PRIu64 " ", pin->version);
	base64_put(out, pin->hash, SHA256_LEN);
	buf_u8(out, '\n');
}

static bool get_pin(struct msglog_pin *pin, struct cursor *line)
{
	line->bad |= !note_skip(line, " ");
	pin->version = note_get_number(line, TLOG_SIZE_MAX);
	line->bad |= !note_skip(line, " ");
	note_get_base64(line, pin->hash, SHA256_LEN);
	return !line->bad && pin->version;
}

void msglog_signers_put(struct buf *out, struct msglog_signers *set)
{
	char origin[NOTE_NAME_MAX];
	size_t start = out->len;

	format_origin(origin, &set->id, "signers");
	note_put_text(out, origin, set->version, set->previous);
	for (unsigned i = 0; i < set->n; i++) {
		buf_printf(out, "node %u ", set->signer[i].node);
		base64_put(out, set->signer[i].key, SIGN_PUBLIC_LEN);
		buf_u8(out, '\n');
	}
	if (set->added)
		buf_printf(out, "added %u\n", set->added);
	for (unsigned i = 0; i < set->n_pins; i++) {
		buf_puts(out, "pin");
		put_pin(out, &set->pins[i]);
	}
	sha256(out->data + start, out->len - start, set->hash);
}

static bool parse_signer(struct msglog_signers *set, struct cursor line)
{
	struct msglog_signer *signer = &set->signer[set->n];

	if (set->n == MSGLOG_SIGNERS_MAX || !note_skip(&line, "node "))
		return false;
	signer->node = (uint16_t)note_get_number(&line, UINT16_MAX);
	line.bad |= !note_skip(&line, " ");
	note_get_base64(&line, signer->key, SIGN_PUBLIC_LEN);
	return !line.bad && signer->node > (set->n++ ? signer[-1].node : 0);
}

/* Parses the lines that follow the signers. */
static bool parse_added_shards(struct msglog_signers *set, struct cursor in)
{
	struct cursor line = note_get_line(&in);

	line.bad |= !note_skip(&line, "added ");
	set->added = (uint32_t)note_get_number(&line, MSGLOG_SHARDS_MAX - set->id.shards);
	if (!cursor_done(&line) || !set->added || set->id.shard)
		return false;
	while (cursor_left(&in)) {
		line = note_get_line(&in);
		if (set->n_pins == MSGLOG_PINS_MAX || !note_skip(&line, "pin") ||
		    !get_pin(&set->pins[set->n_pins++], &line))
			return false;
	}
	return set->n_pins <= set->added;
}

static int parse_signers(struct msglog_signers *set, struct note *note, const void *p, size_t n,
			 struct err *e)
{
	struct cursor in;

	memset(set, 0, sizeof *set);
	if (note_parse(note, p, n, e)) {
		err_wrap(e, "invalid signer set");
		return ERR_FORMAT;
	}
	set->version = note->size;
	memcpy(set->previous, note->root, SHA256_LEN);
	sha256(note->text.p, cursor_left(&note->text), set->hash);
	in = note->extensions;
	if (!parse_origin(&set->id, note->origin, "signers") || !set->version)
		return err_set(e, ERR_FORMAT, "invalid signer set: malformed origin or version");
	do
		if (!parse_signer(set, note_get_line(&in)))
			return err_set(e, ERR_FORMAT, "invalid signer set: malformed node line");
	while (cursor_left(&in) && *in.p == 'n');
	if (cursor_left(&in) && !parse_added_shards(set, in))
		return err_set(e, ERR_FORMAT, "invalid signer set: malformed added or pin line");
	return 0;
}

int msglog_signers_parse(struct msglog_signers *set, const void *p, size_t n, struct err *e)
{
	struct note note;

	return parse_signers(set, &note, p, n, e);
}

/* ---- Attestations ------------------------------------------------------------------------ */

void msglog_attestation_put(struct buf *out, const struct msglog_signers *set, uint64_t size,
			    uint64_t round, unsigned node, const struct sign_key *key,
			    uint64_t time_s)
{
	struct note_key name = msglog_node_key(set->id.cluster, node, key->public);
	char origin[NOTE_NAME_MAX];
	struct buf text = BUF_INIT;

	format_origin(origin, &set->id, "erased");
	note_put_text(&text, origin, size, set->hash);
	buf_printf(&text, "%" PRIu64 "\n%" PRIu64 "\n", set->version, round);
	buf_put(out, text.data, text.len);
	buf_u8(out, '\n');
	note_sign(out, cursor_of(text.data, text.len), &name, key, time_s);
	buf_release(&text);
}

int msglog_attestation_parse(struct msglog_attestation *a, const void *p, size_t n, struct err *e)
{
	struct cursor in;

	*a = (struct msglog_attestation){ 0 };
	if (note_parse(&a->note, p, n, e))
		return ERR_FORMAT;
	in = a->note.extensions;
	a->signers_version = note_get_number(&in, TLOG_SIZE_MAX);
	if (!note_skip(&in, "\n") || !a->signers_version)
		return err_set(e, ERR_FORMAT, "the attestation names no signer set");
	a->round = note_get_number(&in, TLOG_SIZE_MAX);
	if (!note_skip(&in, "\n") || !cursor_done(&in))
		return err_set(e, ERR_FORMAT, "the attestation does not end with its round");
	return 0;
}

int msglog_attestation_verify(struct msglog_attestation *a, const struct msglog_signers *set,
			      struct err *e)
{
	char origin[NOTE_NAME_MAX];

	format_origin(origin, &set->id, "erased");
	if (strcmp(a->note.origin, origin) || a->signers_version != set->version ||
	    memcmp(a->note.root, set->hash, SHA256_LEN))
		return err_set(e, ERR_SIGNATURE, "the attestation is for another signer set");
	for (a->member = 0; a->member < set->n; a->member++) {
		const struct msglog_signer *signer = &set->signer[a->member];
		struct note_key key = msglog_node_key(set->id.cluster, signer->node, signer->key);

		if (!note_verify(&a->note, &key, &a->time_s))
			return 0;
	}
	return err_set(e, ERR_SIGNATURE, "the attestation is not signed by a replica");
}

/* ---- Trust files ------------------------------------------------------------------------- */

#define WITNESS_QUORUM_UNSET UINT_MAX /* only during parsing */

void msglog_trust_put(struct buf *out, const struct msglog_trust *trust)
{
	char cluster[33];

	buf_printf(out, "quipu-trust/v1\ncluster %s\nshards %u\n",
		   hex_encode(cluster, trust->cluster, 16), trust->shards);
	if (trust->has_log_key) {
		buf_puts(out, "log-key ");
		base64_put(out, trust->log_key, SIGN_PUBLIC_LEN);
		buf_u8(out, '\n');
	}
	buf_printf(out, "quorum %u\n", trust->quorum);
	for (unsigned i = 0; i < trust->n_witnesses; i++) {
		buf_puts(out, "witness ");
		note_key_put(out, &trust->witnesses[i]);
		buf_u8(out, '\n');
	}
	if (trust->n_witnesses)
		buf_printf(out, "witness-quorum %u\n", trust->witness_quorum);
	/* These required lines come last, so that no truncated file is valid. */
	for (uint32_t shard = 0; shard < trust->shards; shard++) {
		buf_printf(out, "signers %u", shard);
		put_pin(out, &trust->pins[shard]);
	}
}

static bool parse_pin(struct msglog_trust *trust, struct cursor *line)
{
	struct msglog_pin *pin = &trust->pins[note_get_number(line, trust->shards - 1)];

	return !pin->version && get_pin(pin, line);
}

/* A key that is listed twice would count twice toward the quorum. */
static bool parse_witness(struct msglog_trust *trust, const struct cursor *line)
{
	struct note_key *key = &trust->witnesses[trust->n_witnesses];

	if (trust->n_witnesses == MSGLOG_WITNESSES_MAX ||
	    note_key_parse(key, (const char *)line->p, cursor_left(line), NULL))
		return false;
	for (unsigned i = 0; i < trust->n_witnesses; i++)
		if (!memcmp(trust->witnesses[i].public, key->public, SIGN_PUBLIC_LEN))
			return false;
	trust->n_witnesses++;
	return true;
}

/* `position` counts the earlier lines that were not ignored. The first three are fixed. */
static bool parse_trust_line(struct msglog_trust *trust, unsigned position, struct cursor line)
{
	if (position == 0) {
		line.bad |= !note_skip(&line, "quipu-trust/v1");
	} else if (position == 1) {
		line.bad |= !note_skip(&line, "cluster ");
		note_get_hex(&line, trust->cluster, 16);
	} else if (position == 2) {
		line.bad |= !note_skip(&line, "shards ");
		trust->shards = (uint32_t)note_get_number(&line, MSGLOG_SHARDS_MAX);
		if (!trust->shards)
			return false;
		trust->pins = xcalloc(trust->shards, sizeof *trust->pins);
	} else if (note_skip(&line, "log-key ")) {
		note_get_base64(&line, trust->log_key, SIGN_PUBLIC_LEN);
		trust->has_log_key = true;
	} else if (note_skip(&line, "quorum ")) {
		trust->quorum = (unsigned)note_get_number(&line, MSGLOG_SIGNERS_MAX);
	} else if (note_skip(&line, "witness-quorum ")) {
		trust->witness_quorum = (unsigned)note_get_number(&line, MSGLOG_WITNESSES_MAX);
	} else if (note_skip(&line, "witness ")) {
		return parse_witness(trust, &line);
	} else {
		line.bad |= !note_skip(&line, "signers ") || !parse_pin(trust, &line);
	}
	return cursor_done(&line);
}

static int check_trust(const struct msglog_trust *trust, struct err *e)
{
	if (!trust->shards || !trust->quorum)
		return err_set(e, ERR_FORMAT,
			       "invalid trust file: the shard count or the quorum is missing");
	for (uint32_t shard = 0; shard < trust->shards; shard++)
		if (!trust->pins[shard].version)
			return err_set(e, ERR_FORMAT,
				       "invalid trust file: shard %u has no signers line", shard);
	if (trust->witness_quorum == WITNESS_QUORUM_UNSET)
		return err_set(e, ERR_FORMAT,
			       "invalid trust file: witnesses are listed, but the witness-quorum "
			       "line is missing");
	if (trust->witness_quorum > trust->n_witnesses)
		return err_set(
			e, ERR_FORMAT,
			"invalid trust file: witness-quorum is %u, but %u witnesses are listed",
			trust->witness_quorum, trust->n_witnesses);
	return 0;
}

int msglog_trust_parse(struct msglog_trust *trust, const void *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);
	unsigned number = 0, position = 0;
	int rv = 0;

	memset(trust, 0, sizeof *trust);
	trust->witness_quorum = WITNESS_QUORUM_UNSET;
	while (!rv && !in.bad && cursor_left(&in)) {
		struct cursor line = note_get_line(&in);

		/* The file may have been edited: accept a missing last newline, and CRLF. */
		if (line.bad)
			line = (struct cursor){ in.p, in.end, false };
		if (cursor_left(&line) && line.end[-1] == '\r')
			line.end--;
		number++;
		if (cursor_left(&line) && *line.p != '#' &&
		    !parse_trust_line(trust, position++, line))
			rv = err_set(e, ERR_FORMAT, "invalid trust file: line %u is malformed",
				     number);
	}
	if (!trust->n_witnesses && trust->witness_quorum == WITNESS_QUORUM_UNSET)
		trust->witness_quorum = 0;
	if (!rv)
		rv = check_trust(trust, e);
	if (rv)
		msglog_trust_release(trust);
	return rv;
}

void msglog_trust_release(struct msglog_trust *trust)
{
	free(trust->pins);
	trust->pins = NULL;
}

/* ---- Verification ------------------------------------------------------------------------ */

static bool is_repeated_key(const struct msglog_signers *set, unsigned i)
{
	for (unsigned k = 0; k < i; k++)
		if (!memcmp(set->signer[k].key, set->signer[i].key, SIGN_PUBLIC_LEN))
			return true;
	return false;
}

unsigned msglog_count_cosignatures(const struct note *note, const struct msglog_signers *set,
				   uint64_t *time_s)
{
	unsigned count = 0;

	for (unsigned i = 0; i < set->n; i++) {
		struct note_key key = msglog_node_key(set->id.cluster, set->signer[i].node,
						      set->signer[i].key);
		uint64_t signed_s;

		/* A cosignature does not cover the key's name, so nodes that share a key are one
		 * signer. */
		if (is_repeated_key(set, i) || note_verify(note, &key, &signed_s))
			continue;
		count++;
		if (time_s && signed_s < *time_s)
			*time_s = signed_s;
	}
	return count;
}

static unsigned at_least_quorum(const struct msglog_trust *trust, unsigned n)
{
	return n > trust->quorum ? n : trust->quorum;
}

struct chain_walk {
	const struct msglog_trust *trust;
	uint32_t shard;
	msglog_fetch_signers *fetch;
	void *arg;
	struct buf bytes;
	struct note note; /* points into `bytes` */
};

static int fetch_set(struct chain_walk *w, uint64_t version, struct msglog_signers *set,
		     struct err *e)
{
	int rv;

	buf_clear(&w->bytes);
	rv = w->fetch(w->arg, version, &w->bytes, e);
	if (!rv)
		rv = parse_signers(set, &w->note, w->bytes.data, w->bytes.len, e);
	if (!rv &&
	    (set->version != version || set->id.shard != w->shard ||
	     set->id.shards > w->trust->shards || memcmp(set->id.cluster, w->trust->cluster, 16)))
		rv = err_set(e, ERR_SIGNATURE,
			     "signer set %" PRIu64 " belongs to another cluster, shard or version",
			     version);
	return rv;
}

static int fetch_set_with_hash(struct chain_walk *w, struct msglog_pin pin,
			       struct msglog_signers *set, struct err *e)
{
	int rv = fetch_set(w, pin.version, set, e);

	if (!rv && memcmp(set->hash, pin.hash, SHA256_LEN))
		rv = err_set(e, ERR_SIGNATURE,
			     "signer set %" PRIu64 " differs from the trusted one", pin.version);
	return rv;
}

static int fetch_previous_set(struct chain_walk *w, struct msglog_signers *set, struct err *e)
{
	struct msglog_pin previous = { .version = set->version - 1 };

	memcpy(previous.hash, set->previous, SHA256_LEN);
	return fetch_set_with_hash(w, previous, set, e);
}

static int follow_endorsement(struct chain_walk *w, struct msglog_signers *set, struct err *e)
{
	unsigned count, needed = at_least_quorum(w->trust, msglog_endorsements_needed(set));
	struct msglog_signers next;
	int rv = fetch_set(w, set->version + 1, &next, e);

	if (rv)
		return rv;
	if (memcmp(next.previous, set->hash, SHA256_LEN) || next.id.epoch < set->id.epoch ||
	    next.id.shards != set->id.shards || next.added != set->added + next.n_pins)
		return err_set(e, ERR_SIGNATURE,
			       "signer set %" PRIu64 " does not continue the trusted one",
			       next.version);
	count = msglog_count_cosignatures(&w->note, set, NULL);
	if (count < needed)
		return err_set(e, ERR_SIGNATURE,
			       "signer set %" PRIu64 " is endorsed by %u of the previous signers, "
			       "but %u are required; if the cluster was restored or lost its keys, "
			       "obtain a new trust file",
			       next.version, count, needed);
	*set = next;
	return 0;
}

int msglog_signers_verify(struct msglog_signers *set, const struct msglog_trust *trust,
			  uint32_t shard, const struct msglog_pin *pin, uint64_t version,
			  msglog_fetch_signers *fetch, void *arg, struct err *e)
{
	struct chain_walk w = { .trust = trust, .shard = shard, .fetch = fetch, .arg = arg };
	int rv = fetch_set_with_hash(&w, *pin, set, e);

	while (!rv && set->version < version)
		rv = follow_endorsement(&w, set, e);
	while (!rv && set->version > version)
		rv = fetch_previous_set(&w, set, e);
	buf_release(&w.bytes);
	return rv;
}

int msglog_trust_extend(struct msglog_trust *trust, const struct msglog_signers *verified,
			msglog_fetch_signers *fetch, void *arg, struct err *e)
{
	struct chain_walk w = { .trust = trust, .fetch = fetch, .arg = arg };
	struct msglog_signers set = *verified;
	uint32_t end = msglog_signed_shards(verified); /* of the shards that still lack a pin */
	int rv = 0;

	if (end <= trust->shards)
		return 0;
	trust->pins = xrealloc(trust->pins, end * sizeof *trust->pins);
	while (!rv && end > trust->shards) {
		if (set.n_pins)
			trust->pins[--end] = set.pins[--set.n_pins];
		else if (set.version == 1 || (!(rv = fetch_previous_set(&w, &set, e)) &&
					      msglog_signed_shards(&set) != end))
			rv = err_set(e, ERR_SIGNATURE, "no signer set pins shard %u", end - 1);
	}
	if (!rv)
		trust->shards = msglog_signed_shards(verified);
	buf_release(&w.bytes);
	return rv;
}

static int parse_checkpoint(struct msglog_checkpoint *c, struct note *note, const void *p, size_t n,
			    struct err *e)
{
	memset(c, 0, sizeof *c);
	if (note_parse(note, p, n, e)) {
		err_wrap(e, "invalid checkpoint");
		return ERR_FORMAT;
	}
	if (!parse_origin(&c->id, note->origin, "messages") || cursor_left(&note->extensions))
		return err_set(e, ERR_FORMAT,
			       "invalid checkpoint: it does not describe a message log");
	c->size = note->size;
	memcpy(c->root, note->root, SHA256_LEN);
	return 0;
}

int msglog_checkpoint_parse(struct msglog_checkpoint *c, const void *p, size_t n, struct err *e)
{
	struct note note;

	return parse_checkpoint(c, &note, p, n, e);
}

int msglog_checkpoint_verify(struct msglog_checkpoint *c, const void *p, size_t n,
			     const struct msglog_trust *trust, const struct msglog_signers *set,
			     struct err *e)
{
	struct note_key log_key = msglog_log_key(&set->id, trust->log_key);
	unsigned needed = at_least_quorum(trust, set->n / 2 + 1);
	struct note note;
	int rv = parse_checkpoint(c, &note, p, n, e);

	if (rv)
		return rv;
	if (strcmp(note.origin, log_key.name))
		return err_set(e, ERR_SIGNATURE, "the checkpoint is for %s, not for %s",
			       note.origin, log_key.name);
	if (trust->has_log_key && note_verify(&note, &log_key, NULL))
		return err_set(e, ERR_SIGNATURE,
			       "the checkpoint of size %" PRIu64 " is not signed by the log key",
			       c->size);
	c->time_s = UINT64_MAX;
	c->cosignatures = msglog_count_cosignatures(&note, set, &c->time_s);
	if (c->cosignatures < needed)
		return err_set(e, ERR_SIGNATURE,
			       "the checkpoint of size %" PRIu64
			       " is cosigned by %u of %u replicas, but %u are required",
			       c->size, c->cosignatures, set->n, needed);
	for (unsigned i = 0; i < trust->n_witnesses; i++)
		c->witnesses += !note_verify(&note, &trust->witnesses[i], NULL);
	return 0;
}
