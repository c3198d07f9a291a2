/* Builds, reads and deletes the segments of the search index. See search_index.h.
 *
 * The rows of a segment are numbered by slot. A gram is a sequence of up to three characters inside
 * a word, which needs no knowledge of where the words of a language end. A key is a gram's hash
 * followed by a slot. The sorted keys are divided into buckets by their highest bits, and each
 * bucket is a vault row with the differences between its keys as varints. One more row has the
 * differences between the IDs of the slots. */
#include "base/cursor.h"
#include "client/content/ranges.h"
#include "client/content/text.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/search_index.h"
#include "client/timeline/model/state.h"

#define VAULT_TABLE_SEARCH 0x73726368u /* see VAULT_TABLE_MESSAGES in rows.c */

enum {
	SLOT_BITS = 12,
	HASH_BITS = 32 - SLOT_BITS,
	BUCKET_SHIFT = 23,
	BUCKETS = 1 << (32 - BUCKET_SHIFT),
	PART_IDS = BUCKETS,
	PARTS = 2 * BUCKETS, /* row numbers per segment */
	/* A segment of long messages is full at this many keys, to bound its memory and time. */
	KEYS_MAX = 1 << 20,
	SLOT_WORDS = SEARCH_SEGMENT_ROWS / 64,
};
static_assert(SEARCH_SEGMENT_ROWS == 1 << SLOT_BITS, "a key can hold any slot");

/* ---- Grams ------------------------------------------------------------------------------- */

void search_words(const struct content *c, struct buf *out, struct buf *scratch)
{
	struct ranges ranges;

	buf_clear(scratch);
	buf_reserve(scratch, CONTENT_MAX);
	buf_put(scratch, c->text.data, c->text.len);
	ranges_decode(&ranges, c);
	for (size_t i = 0; i < ranges.n; i++)
		if (ranges.items[i].account)
			memset(scratch->data + ranges.items[i].start, ' ', ranges.items[i].length);
	for (unsigned i = 0; i < c->attachments_n; i++) {
		buf_u8(scratch, ' ');
		buf_put(scratch, c->attachments[i].name.data, c->attachments[i].name.len);
	}
	if (c->options.len) {
		buf_u8(scratch, ' ');
		buf_put(scratch, c->options.data, c->options.len);
	}
	if (c->phone)
		buf_printf(scratch, " +%llu", (unsigned long long)c->phone);
	text_fold_for_search(out, buf_bytes(scratch));
}

/* Moves the next character of a nonempty word into the gram, which keeps the last three. */
static void shift_character(struct search_gram *g, struct bytes *word)
{
	uint32_t c = 0;

	do {
		c = c << 8 | *word->data++;
	} while (--word->len && (*word->data & 0xc0) == 0x80);
	*g = (struct search_gram){ { c, g->characters[0], g->characters[1] },
				   g->n < 3 ? g->n + 1 : 3 };
}

/* No text has this gram, because it is not UTF-8. */
static struct search_gram conversation_gram(uint64_t id)
{
	return (struct search_gram){ { UINT32_MAX, (uint32_t)(id >> 32), (uint32_t)id }, 3 };
}

/* Each segment has its own secret seed, so that a bucket's size cannot be attributed to a gram. */
static uint64_t segment_seed(const struct quipu *q, uint64_t segment)
{
	uint8_t input[8 + sizeof q->timeline->search_secret], hash[SHA256_LEN];

	put_be64(input, segment);
	memcpy(input + 8, q->timeline->search_secret, sizeof q->timeline->search_secret);
	sha256(input, sizeof input, hash);
	return get_be64(hash);
}

/* Adds a character to a hash, with the output function of SplitMix64. */
static uint64_t mix(uint64_t h, uint32_t character)
{
	h ^= character;
	h = (h ^ h >> 30) * 0xbf58476d1ce4e5b9;
	h = (h ^ h >> 27) * 0x94d049bb133111eb;
	return h ^ h >> 31;
}

static uint32_t key_of(uint64_t hash, uint32_t slot)
{
	return (uint32_t)hash << SLOT_BITS | slot;
}

static uint64_t hash_gram(uint64_t seed, const struct search_gram *g)
{
	for (unsigned i = 0; i < g->n; i++)
		seed = mix(seed, g->characters[i]);
	return seed;
}

/* ---- Segments ---------------------------------------------------------------------------- */

#define SELECT_SEGMENT                                                                   \
	"SELECT id, first_position, first_author, first_id, last_position, last_author," \
	" last_id, is_full FROM search_segments "

bool search_segment_next(struct quipu *q, const struct timeline_cursor *from, bool ascending,
			 struct search_segment *s)
{
	static const char *const sql[] = {
		SELECT_SEGMENT "WHERE (first_position, first_author, first_id) < (?, ?, ?)"
			       " ORDER BY first_position DESC, first_author DESC, first_id DESC",
		SELECT_SEGMENT "WHERE (last_position, last_author, last_id) > (?, ?, ?)"
			       " ORDER BY last_position, last_author, last_id",
	};
	sqlite3_stmt *st = db_query(q->db, sql[ascending], "iii", from->position, from->author,
				    from->id);

	if (!db_step(q->db, st))
		return false;
	*s = (struct search_segment){ db_u64(st, 0),
				      { db_u64(st, 1), db_u64(st, 2), db_u64(st, 3) },
				      { db_u64(st, 4), db_u64(st, 5), db_u64(st, 6) },
				      db_u64(st, 7) };
	db_done(st);
	return true;
}

void search_segment_delete(struct quipu *q, uint64_t id)
{
	db_exec(q->db, "DELETE FROM search_segments WHERE id = ?", "i", id);
	db_exec(q->db, "DELETE FROM search_parts WHERE id >= ? AND id < ?", "ii", id * PARTS,
		(id + 1) * PARTS);
	counter_set(q, COUNTER_INDEXED, 0);
	db_mark_scrub(q->db);
}

static void invalidate_position(struct quipu *q, uint64_t position)
{
	struct search_segment s;

	while (position && position < POSITION_PENDING &&
	       search_segment_next(q, &(struct timeline_cursor){ position, 0, 0 }, true, &s) &&
	       s.first.position <= position)
		search_segment_delete(q, s.id);
}

/* Rebuilding a segment is expensive, so a control message without effect must not cause that.
 * Another account's deletion erases its target, which invalidates the segment itself. */
static bool may_change_text(const struct quipu *q, const struct msgrow *r,
			    const struct msgrow *target)
{
	return r->author == q->account ||
	       (r->kind == QUIPU_MESSAGE_EDIT && r->author == target->author &&
		!target->deleted_by && r->time_ms < target->time_ms + EDIT_WINDOW_MS);
}

void search_index_invalidate(struct quipu *q, const struct msgrow *r, uint64_t position)
{
	enum row_effect effect = message_kind(r->kind).effect;
	struct msgrow target;

	if (message_kind(r->kind).searchable)
		invalidate_position(q, position);
	if ((effect == EFFECT_EDIT || effect == EFFECT_DELETE) && r->target &&
	    msgrow_find_key(q, r->conversation, r->target, &target) &&
	    may_change_text(q, r, &target))
		invalidate_position(q, target.placed);
}

static struct vault_context part_context(uint8_t row[8], uint64_t segment, unsigned part)
{
	put_be64(row, segment * PARTS + part);
	return (struct vault_context){ .table = VAULT_TABLE_SEARCH, .row = bytes_of(row, 8) };
}

static void write_part(struct quipu *q, uint64_t segment, unsigned part, const struct buf *data)
{
	uint8_t row[8];
	const struct vault_context context = part_context(row, segment, part);
	struct buf stored = BUF_INIT;

	vault_encrypt(q->vault, &context, data->data, data->len, q->rand, &stored);
	db_exec(q->db, "INSERT INTO search_parts VALUES(?, ?)", "ib", get_be64(row),
		DB_BLOB(stored.data, stored.len));
	buf_release(&stored);
}

/* Replaces the content of `data`. */
static bool read_part(struct quipu *q, uint64_t segment, unsigned part, struct buf *data)
{
	uint8_t row[8];
	const struct vault_context context = part_context(row, segment, part);
	sqlite3_stmt *s = db_query(q->db, "SELECT data FROM search_parts WHERE id = ?", "i",
				   get_be64(row));
	struct bytes stored;
	bool valid;

	if (!db_step(q->db, s))
		return false;
	stored = db_blob(s, 0);
	buf_clear(data);
	buf_reserve(data, stored.len + 1);
	valid = vault_decrypt(q->vault, &context, stored.data, stored.len, data) == 0;
	db_done(s);
	return valid;
}

/* ---- Building ---------------------------------------------------------------------------- */

void search_builder_init(struct quipu *q, struct search_builder *b)
{
	*b = (struct search_builder){ .segment.id = counter_add(q, COUNTER_SEGMENTS, 1) };
	b->seed = segment_seed(q, b->segment.id);
	/* Growing a buffer would leave copies of its content in freed memory. */
	buf_reserve(&b->words, CONTENT_MAX);
}

static void add_keys(struct search_builder *b, uint32_t slot, uint64_t conversation)
{
	uint32_t *keys = (void *)buf_reserve(&b->keys, (3 * b->words.len + 1) * sizeof *keys);
	struct search_gram g = conversation_gram(conversation);
	struct bytes rest = buf_bytes(&b->words), word;
	size_t n = 0;

	keys[n++] = key_of(hash_gram(b->seed, &g), slot);
	while (text_next_word(&rest, &word)) {
		for (g.n = 0; word.len;) {
			uint64_t hash = b->seed;

			shift_character(&g, &word);
			for (unsigned i = 0; i < g.n; i++) {
				hash = mix(hash, g.characters[i]);
				keys[n++] = key_of(hash, slot);
			}
		}
	}
	b->keys.len += n * sizeof *keys;
}

void search_builder_add(struct search_builder *b, const struct msgrow *row, const struct content *c)
{
	uint32_t slot = (uint32_t)(b->ids.len / 8);

	b->segment.last = msgrow_cursor(row);
	if (!slot)
		b->segment.first = b->segment.last;
	buf_u64(&b->ids, row->id);
	if (c) {
		search_words(c, &b->words, &b->scratch);
		add_keys(b, slot, row->conversation);
	}
	b->segment.full = slot + 1 == SEARCH_SEGMENT_ROWS ||
			  b->keys.len / sizeof(uint32_t) >= KEYS_MAX;
}

/* One stable pass of a radix sort, over half of the hash. */
static void sort_pass(const uint32_t *from, uint32_t *to, size_t n, unsigned shift)
{
	enum { DIGITS = 1 << HASH_BITS / 2 };
	size_t starts[DIGITS + 1] = { 0 };

	for (size_t i = 0; i < n; i++)
		starts[(from[i] >> shift) % DIGITS + 1]++;
	for (size_t digit = 1; digit < DIGITS; digit++)
		starts[digit] += starts[digit - 1];
	for (size_t i = 0; i < n; i++)
		to[starts[(from[i] >> shift) % DIGITS]++] = from[i];
}

static void write_buckets(struct quipu *q, struct search_builder *b)
{
	size_t n = b->keys.len / sizeof(uint32_t), at = 0;
	uint32_t *keys = (void *)b->keys.data, *other;

	/* The keys were added in the order of their slots. */
	buf_clear(&b->scratch);
	other = (void *)buf_reserve(&b->scratch, b->keys.len + 1);
	sort_pass(keys, other, n, SLOT_BITS);
	sort_pass(other, keys, n, SLOT_BITS + HASH_BITS / 2);
	for (uint32_t bucket = 0; bucket < BUCKETS; bucket++) {
		uint32_t previous = bucket << BUCKET_SHIFT;

		buf_clear(&b->scratch);
		for (; at < n && keys[at] >> BUCKET_SHIFT == bucket; previous = keys[at++])
			if (!b->scratch.len || keys[at] != previous)
				buf_varint(&b->scratch, keys[at] - previous);
		write_part(q, b->segment.id, bucket, &b->scratch);
	}
}

/* An import stores the newest message first, so the differences have the ZigZag encoding. */
static void write_ids(struct quipu *q, struct search_builder *b)
{
	uint64_t previous = 0;

	buf_clear(&b->scratch);
	for (size_t at = 0; at < b->ids.len; at += 8) {
		uint64_t id = get_u64(b->ids.data + at);

		buf_varint(&b->scratch,
			   id >= previous ? 2 * (id - previous) : 2 * (previous - id) - 1);
		previous = id;
	}
	write_part(q, b->segment.id, PART_IDS, &b->scratch);
}

void search_builder_finish(struct quipu *q, struct search_builder *b)
{
	const struct search_segment *s = &b->segment;

	if (b->ids.len) {
		write_buckets(q, b);
		write_ids(q, b);
		db_exec(q->db, "INSERT INTO search_segments VALUES(?,?,?,?,?,?,?,?)", "iiiiiiii",
			s->id, s->first.position, s->first.author, s->first.id, s->last.position,
			s->last.author, s->last.id, s->full);
	}
	buf_release(&b->ids);
	prim_wipe_buf(&b->keys);
	prim_wipe_buf(&b->words);
	prim_wipe_buf(&b->scratch);
}

/* ---- Searching --------------------------------------------------------------------------- */

void search_query_init(struct search_query *query, struct bytes needle, uint64_t conversation)
{
	struct bytes word;

	query->n = 0;
	while (text_next_word(&needle, &word)) {
		struct search_gram g = { 0 };

		while (word.len && query->n < SEARCH_GRAMS_MAX - 1) {
			shift_character(&g, &word);
			if (g.n == 3 || !word.len)
				query->grams[query->n++] = g;
		}
	}
	if (query->n && conversation)
		query->grams[query->n++] = conversation_gram(conversation);
}

/* Removes the slots that lack a key with the hash of `first`, and returns false if none is left. */
static bool intersect(uint64_t slots[SLOT_WORDS], const struct buf *bucket, uint32_t first)
{
	struct cursor c = cursor_of(bucket->data, bucket->len);
	uint64_t found[SLOT_WORDS] = { 0 }, any = 0;
	uint32_t key = first >> BUCKET_SHIFT << BUCKET_SHIFT;

	while (!cursor_done(&c) && !c.bad) {
		key += cursor_varint32(&c);
		if (key >> SLOT_BITS > first >> SLOT_BITS)
			break;
		if (key >= first)
			found[(key - first) / 64] |= 1ull << key % 64;
	}
	for (size_t i = 0; i < SLOT_WORDS; i++) {
		slots[i] &= found[i];
		any |= slots[i];
	}
	return any;
}

static void select_ids(const struct buf *part, const uint64_t slots[SLOT_WORDS], struct buf *ids)
{
	struct cursor c = cursor_of(part->data, part->len);
	uint64_t id = 0;

	for (size_t slot = 0; slot < SEARCH_SEGMENT_ROWS && !cursor_done(&c); slot++) {
		uint64_t difference = cursor_varint(&c);

		id = difference % 2 ? id - difference / 2 - 1 : id + difference / 2;
		if (slots[slot / 64] >> slot % 64 & 1)
			buf_u64(ids, id);
	}
}

bool search_lookup(struct quipu *q, uint64_t segment, struct search_query *query, struct buf *ids)
{
	uint64_t seed = segment_seed(q, segment), slots[SLOT_WORDS];
	struct buf part = BUF_INIT;
	bool valid = true, any = true;

	buf_clear(ids);
	memset(slots, 0xff, sizeof slots);
	for (size_t i = 0; i < query->n && valid && any; i++) {
		const struct search_gram g = query->grams[i];
		uint32_t first = key_of(hash_gram(seed, &g), 0);

		valid = read_part(q, segment, first >> BUCKET_SHIFT, &part);
		any = valid && intersect(slots, &part, first);
		/* A gram that has excluded one segment is likely to exclude the next. */
		if (!any) {
			memmove(query->grams + 1, query->grams, i * sizeof g);
			query->grams[0] = g;
		}
	}
	if (any && (valid = read_part(q, segment, PART_IDS, &part)))
		select_ids(&part, slots, ids);
	prim_wipe_buf(&part);
	return valid;
}
