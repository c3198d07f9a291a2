/* Generates and verifies the proofs of the key transparency log (keylog_proof.h). */
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/proto/keylog_proof.h"

#include <string.h>

#define POSITIONS_MAX 128 /* each of the two series has at most one per bit of a size */

/* ---- Positions --------------------------------------------------------------------------- */

static uint64_t lowest_bit(uint64_t n)
{
	return n & -n;
}

/* Lists the positions above known->checked in ascending order, and returns their number. The last
 * one is `size`. */
static unsigned list_positions(const struct keylog_label_state *known, uint64_t size,
			       uint64_t out[POSITIONS_MAX])
{
	uint64_t last = known->checked;
	unsigned n = 0;

	for (uint64_t at = known->since; at && at <= size; at += lowest_bit(at))
		if (at > last)
			out[n++] = last = at;
	for (unsigned bit = 64; bit-- > 0;)
		if (size >> bit << bit > last)
			out[n++] = last = size >> bit << bit;
	return n;
}

bool keylog_label_is_due(const struct keylog_label_state *state, uint64_t size)
{
	uint64_t at = state->since;

	while (at && at <= state->checked)
		at += lowest_bit(at);
	return at && at <= size;
}

/* Sets *first to the version of the first record that a proof has, and returns their number. */
static unsigned select_records(const struct keylog_query *q, uint32_t versions, uint32_t *first)
{
	*first = q->first ? q->first : versions;
	if (!versions || *first > versions)
		return 0;
	return (unsigned)min_u64(versions - *first + 1, KEYLOG_RECORDS_MAX);
}

/* ---- Proving ----------------------------------------------------------------------------- */

static void put_hashes(struct buf *out, const tlog_hash *hashes, unsigned n)
{
	buf_u8(out, (uint8_t)n);
	buf_put(out, hashes, n * sizeof *hashes);
}

static void put_consistency(struct buf *out, uint64_t from, uint64_t size, tlog_read *read,
			    void *arg)
{
	tlog_hash hashes[TLOG_PROOF_MAX];

	put_hashes(out, hashes,
		   from && from <= size ? tlog_prove_consistency(from, size, read, arg, hashes) :
					  0);
}

static void put_records(struct buf *out, const struct keylog_query *q, uint32_t versions,
			const struct keylog_source *s)
{
	tlog_hash hashes[TLOG_RANGE_PROOF_MAX];
	uint32_t first;
	unsigned n = select_records(q, versions, &first);

	buf_u8(out, (uint8_t)n);
	for (unsigned i = 0; i < n; i++)
		s->read_record(s->arg, first - 1 + i,
			       (void *)buf_extend(out, sizeof(struct keylog_record)));
	put_hashes(out, hashes,
		   n ? tlog_prove_range(first - 1, first - 1 + n, versions, s->read_history, s->arg,
					hashes) :
		       0);
}

static void put_position(struct buf *out, const uint8_t path[SHA256_LEN], uint64_t position,
			 uint64_t size, uint32_t versions, const struct keylog_source *s)
{
	tlog_hash hashes[TLOG_PROOF_MAX];
	struct keymap_proof map;

	s->read_entry(s->arg, position - 1, (void *)buf_extend(out, KEYLOG_ENTRY_LEN));
	put_hashes(out, hashes,
		   tlog_prove_inclusion(position - 1, size, s->read_log, s->arg, hashes));
	s->prove_map(s->arg, position, &map);
	put_hashes(out, map.siblings, map.n);
	buf_u8(out, map.has_leaf);
	if (map.has_leaf) {
		buf_put(out, map.leaf.path, SHA256_LEN);
		sign_u32(out, map.leaf.versions);
		buf_put(out, map.leaf.history, SHA256_LEN);
	}
	put_consistency(out, keymap_find(&map, path)->versions, versions, s->read_history, s->arg);
}

void keylog_prove(struct buf *out, const struct keylog_query *q, uint64_t size,
		  const struct keylog_source *s)
{
	uint64_t positions[POSITIONS_MAX];
	unsigned n = list_positions(&q->known, size, positions);
	const struct keymap_leaf *leaf;
	uint8_t path[SHA256_LEN];
	struct keymap_proof map;

	keylog_label_path(&q->label, path);
	s->prove_map(s->arg, size, &map);
	leaf = keymap_find(&map, path);
	put_consistency(out, q->from, size, s->read_log, s->arg);
	put_consistency(out, q->peer, size, s->read_log, s->arg);
	sign_u32(out, leaf->versions);
	buf_put(out, leaf->history, SHA256_LEN);
	put_consistency(out, q->known.versions, leaf->versions, s->read_history, s->arg);
	put_records(out, q, leaf->versions, s);
	for (unsigned i = 0; i < n; i++)
		put_position(out, path, positions[i], size, leaf->versions, s);
}

/* ---- Verifying --------------------------------------------------------------------------- */

/* The proof is parsed and checked in one pass. If it is malformed, `fault` is meaningless. */
struct verifier {
	struct cursor in;
	const char *fault; /* the first contradiction, or NULL */
};

static void require(struct verifier *v, bool condition, const char *fault)
{
	if (!condition && !v->fault)
		v->fault = fault;
}

/* Returns the number of hashes, which is 0 if they are missing. */
static unsigned get_hashes(struct verifier *v, const tlog_hash **hashes)
{
	unsigned n = cursor_u8(&v->in);

	*hashes = (const void *)cursor_bytes(&v->in, n * sizeof **hashes);
	return v->in.bad ? 0 : n;
}

static uint32_t get_versions(struct verifier *v)
{
	return __builtin_bswap32(cursor_u32(&v->in));
}

static bool check_consistency(struct verifier *v, uint64_t from, const tlog_hash from_root,
			      uint64_t size, const tlog_hash root)
{
	const tlog_hash *hashes;
	unsigned n = get_hashes(v, &hashes);

	return tlog_verify_consistency(from, from_root, size, root, hashes, n);
}

static void check_records(struct verifier *v, const struct keylog_query *q, struct keylog_result *r)
{
	tlog_hash leaves[KEYLOG_RECORDS_MAX];
	const tlog_hash *hashes;
	unsigned n;

	r->n_records = select_records(q, r->state.versions, &r->first);
	v->in.bad |= cursor_u8(&v->in) != r->n_records;
	for (unsigned i = 0; i < r->n_records; i++) {
		cursor_copy(&v->in, &r->records[i], sizeof r->records[i]);
		tlog_leaf(&r->records[i], sizeof r->records[i], leaves[i]);
	}
	n = get_hashes(v, &hashes);
	require(v,
		r->n_records ? tlog_verify_range(leaves, r->first - 1, r->n_records,
						 r->state.versions, r->state.history, hashes, n) :
			       n == 0,
		"the values are not in the key log");
}

/* Returns the number of versions that the label has at the position. */
static uint32_t check_position(struct verifier *v, const uint8_t path[SHA256_LEN],
			       uint64_t position, const struct keylog_head *head,
			       const struct keylog_label_state *latest)
{
	struct keylog_entry entry = { 0 };
	struct keymap_proof map = { 0 };
	const struct keymap_leaf *leaf;
	const tlog_hash *hashes;
	tlog_hash hash;
	unsigned n;

	cursor_copy(&v->in, &entry, sizeof entry);
	tlog_leaf(&entry, sizeof entry, hash);
	n = get_hashes(v, &hashes);
	require(v, tlog_verify_inclusion(hash, position - 1, head->size, head->root, hashes, n),
		"an entry is not in the key log");
	map.n = get_hashes(v, &hashes);
	if (map.n)
		memcpy(map.siblings, hashes, map.n * sizeof *hashes);
	n = cursor_u8(&v->in);
	v->in.bad |= n > 1;
	map.has_leaf = n;
	if (map.has_leaf) {
		cursor_copy(&v->in, map.leaf.path, SHA256_LEN);
		map.leaf.versions = get_versions(v);
		cursor_copy(&v->in, map.leaf.history, SHA256_LEN);
	}
	require(v, keymap_verify(&map, path, entry.map), "a proof in the key log's map is invalid");
	leaf = keymap_find(&map, path);
	require(v,
		check_consistency(v, leaf->versions, leaf->history, latest->versions,
				  latest->history),
		"the key log had a value that is missing from its history");
	return leaf->versions;
}

static void check_positions(struct verifier *v, const struct keylog_query *q,
			    const struct keylog_head *head, const struct keylog_label_state *latest)
{
	uint64_t positions[POSITIONS_MAX];
	unsigned n = list_positions(&q->known, head->size, positions);
	uint32_t versions = q->known.versions;
	uint8_t path[SHA256_LEN];

	keylog_label_path(&q->label, path);
	for (unsigned i = 0; i < n; i++) {
		uint32_t next = check_position(v, path, positions[i], head, latest);

		require(v, next >= versions, "the key log has hidden a value for some time");
		versions = next;
	}
	require(v, versions == latest->versions, "the history is not the one in the key log's map");
}

int keylog_verify(struct keylog_result *out, struct bytes proof, const struct keylog_query *q,
		  const struct keylog_head *head, const tlog_hash from_root,
		  const tlog_hash peer_root, struct err *e)
{
	static const tlog_hash zeros;
	struct verifier v = { .in = cursor_of(proof.data, proof.len) };
	struct keylog_label_state *state = &out->state;

	memset(out, 0, sizeof *out);
	if (head->size < max_u64(q->from, q->known.checked))
		return err_set(e, ERR_SIGNATURE,
			       "the key log is shorter than at the last verification");
	require(&v, check_consistency(&v, q->from, from_root, head->size, head->root),
		"the key log is inconsistent with the previously verified tree head");
	out->peer_is_consistent = check_consistency(&v, q->peer, peer_root, head->size, head->root);
	state->versions = get_versions(&v);
	cursor_copy(&v.in, state->history, SHA256_LEN);
	v.in.bad |= !state->versions && memcmp(state->history, zeros, sizeof zeros) != 0;
	require(&v,
		check_consistency(&v, q->known.versions, q->known.history, state->versions,
				  state->history),
		"the key log no longer has a value that this device has verified");
	require(&v, state->versions <= head->size, "the key log has more values than entries");
	check_records(&v, q, out);
	check_positions(&v, q, head, state);
	if (!cursor_done(&v.in))
		return err_set(e, ERR_FORMAT, "the key log proof is malformed");
	if (v.fault)
		return err_set(e, ERR_SIGNATURE, "%s", v.fault);
	state->since = state->versions == q->known.versions ? q->known.since : head->size;
	state->checked = head->size;
	return 0;
}

const uint8_t *keylog_last_value(const struct keylog_result *r)
{
	static const uint8_t none[SHA256_LEN];

	return r->n_records ? r->records[r->n_records - 1].value : none;
}
