/* The key transparency log in memory. See keylog_model.h. */
#include "tests/lib/keylog_model.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/json_writer.h"
#include "base/minmax.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define WITNESS_NAME "witness.example"

void keylog_model_init(struct keylog_model *log, uint8_t seed)
{
	*log = (struct keylog_model){ .epoch = 1, .shards = 1, .cosigned_s = UINT64_MAX };
	sign_key_from_seed(&log->key, (const uint8_t[SIGN_SEED_LEN]){ seed });
	sign_key_from_seed(&log->witness, (const uint8_t[SIGN_SEED_LEN]){ seed, 1 });
}

void keylog_model_copy(struct keylog_model *copy, const struct keylog_model *log)
{
	*copy = *log;
	copy->entries = xcalloc(log->size + 1, sizeof *log->entries);
	for (uint64_t i = 0; i < log->size; i++) {
		copy->entries[i] = log->entries[i];
		copy->entries[i].list = (struct buf)BUF_INIT;
		buf_put(&copy->entries[i].list, log->entries[i].list.data,
			log->entries[i].list.len);
	}
}

void keylog_model_release(struct keylog_model *log)
{
	while (log->size)
		buf_release(&log->entries[--log->size].list);
	free(log->entries);
	log->entries = NULL;
}

/* ---- Trees ------------------------------------------------------------------------------- */

/* One label, in the map at one size. */
struct view {
	const struct keylog_model *log;
	uint8_t path[SHA256_LEN];
	uint64_t size;
};

/* Returns the label's version with this index, or NULL. */
static const struct model_entry *find_version(const struct view *v, uint64_t index)
{
	for (const struct model_entry *e = v->log->entries; e < v->log->entries + v->size; e++)
		if (v->size <= e->last_size && !memcmp(e->entry.path, v->path, SHA256_LEN) &&
		    !index--)
			return e;
	return NULL;
}

static void read_entry(void *arg, uint64_t index, struct keylog_entry *out)
{
	*out = ((const struct view *)arg)->log->entries[index].entry;
}

static void read_record(void *arg, uint32_t index, struct keylog_record *out)
{
	*out = find_version(arg, index)->entry.record;
}

static void hash_children(tlog_read *read, void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	tlog_hash left, right;

	read(arg, level - 1, 2 * i, left);
	read(arg, level - 1, 2 * i + 1, right);
	tlog_node(left, right, out);
}

static void read_log(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	if (level)
		hash_children(read_log, arg, level, i, out);
	else
		tlog_leaf(&((const struct view *)arg)->log->entries[i].entry, KEYLOG_ENTRY_LEN,
			  out);
}

static void read_history(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	if (level)
		hash_children(read_history, arg, level, i, out);
	else
		tlog_leaf(&find_version(arg, i)->entry.record, sizeof(struct keylog_record), out);
}

static struct keymap_leaf leaf_of(struct view *v)
{
	struct keymap_leaf leaf = { 0 };

	memcpy(leaf.path, v->path, SHA256_LEN);
	while (find_version(v, leaf.versions))
		leaf.versions++;
	if (leaf.versions)
		tlog_root(leaf.versions, read_history, v, leaf.history);
	return leaf;
}

/* ---- The map ----------------------------------------------------------------------------- */

static int by_path(const void *a, const void *b)
{
	return memcmp(a, b, SHA256_LEN);
}

/* Returns the number of leaves. They are sorted by path. */
static size_t list_leaves(const struct keylog_model *log, uint64_t size, struct keymap_leaf *out)
{
	size_t n = 0;

	for (uint64_t i = 0; i < size; i++) {
		struct view v = { log, .size = size };

		memcpy(v.path, log->entries[i].entry.path, SHA256_LEN);
		if (find_version(&v, 0) == &log->entries[i])
			out[n++] = leaf_of(&v);
	}
	qsort(out, n, sizeof *out, by_path);
	return n;
}

static size_t count_left(const struct keymap_leaf *leaves, size_t n, unsigned bit)
{
	size_t k = 0;

	while (k < n && !keymap_bit(leaves[k].path, bit))
		k++;
	return k;
}

static void hash_leaves(const struct keymap_leaf *leaves, size_t n, unsigned bit, tlog_hash out)
{
	size_t k = count_left(leaves, n, bit);
	tlog_hash right;

	memset(out, 0, SHA256_LEN);
	if (n == 1)
		keymap_leaf_hash(leaves, out);
	if (n < 2)
		return;
	hash_leaves(leaves, k, bit + 1, out);
	hash_leaves(leaves + k, n - k, bit + 1, right);
	keymap_node(out, right, out);
}

static void prove_map(void *arg, uint64_t size, struct keymap_proof *out)
{
	const struct view *v = arg;
	struct keymap_leaf *all = xcalloc(size + 1, sizeof *all), *leaves = all;
	size_t n = list_leaves(v->log, size, all);

	for (out->n = 0; n > 1; out->n++) {
		size_t k = count_left(leaves, n, out->n);
		bool right = keymap_bit(v->path, out->n);

		hash_leaves(right ? leaves : leaves + k, right ? k : n - k, out->n + 1,
			    out->siblings[out->n]);
		leaves += right ? k : 0;
		n = right ? n - k : k;
	}
	out->has_leaf = n;
	out->leaf = *leaves;
	free(all);
}

/* ---- Changes ----------------------------------------------------------------------------- */

struct model_entry *keylog_model_append(struct keylog_model *log, const uint8_t path[SHA256_LEN],
					const struct keylog_record *record)
{
	struct keymap_leaf *leaves = xcalloc(++log->size, sizeof *leaves);
	struct model_entry *e;

	log->entries = xrealloc(log->entries, log->size * sizeof *e);
	e = &log->entries[log->size - 1];
	*e = (struct model_entry){ .entry.record = *record, .last_size = UINT64_MAX };
	memcpy(e->entry.path, path, SHA256_LEN);
	hash_leaves(leaves, list_leaves(log, log->size, leaves), 0, e->entry.map);
	free(leaves);
	return e;
}

void keylog_model_add_list(struct keylog_model *log, uint64_t account, struct bytes list)
{
	struct keylog_label label = keylog_account_label(account);
	struct keylog_record record = { 0 };
	uint8_t path[SHA256_LEN];

	keylog_label_path(&label, path);
	if (list.len)
		sha256(list.data, list.len, record.value);
	buf_put(&keylog_model_append(log, path, &record)->list, list.data, list.len);
}

void keylog_model_drop(struct keylog_model *log, uint64_t index)
{
	log->entries[index].last_size = log->size;
}

/* ---- Responses --------------------------------------------------------------------------- */

struct keylog_head keylog_model_head(const struct keylog_model *log, uint64_t size)
{
	struct keylog_head head = { .epoch = log->epoch, .size = size };

	memcpy(head.cluster, log->cluster, sizeof head.cluster);
	keylog_empty_root(head.root);
	if (size)
		tlog_root(size, read_log, &(struct view){ .log = log }, head.root);
	return head;
}

void keylog_model_prove(const struct keylog_model *log, const struct keylog_query *q, uint64_t size,
			struct buf *out)
{
	struct view v = { log, .size = size };

	keylog_label_path(&q->label, v.path);
	keylog_prove(out, q, size,
		     &(struct keylog_source){ read_log, read_history, read_entry, read_record,
					      prove_map, &v });
}

static void put_head(const struct keylog_model *log, uint64_t now_s, uint64_t nonce,
		     struct json_writer *w)
{
	struct note_key witness = { .name = WITNESS_NAME, .type = NOTE_COSIGNATURE };
	struct keylog_head head = keylog_model_head(log, log->size);
	struct buf text = BUF_INIT, line = BUF_INIT;
	uint8_t signature[SIGN_LEN];
	struct note note;

	head.time_s = now_s;
	keylog_head_sign(&text, &head, NOTE_COSIGNATURE, &log->key);
	memcpy(witness.public, log->witness.public, SIGN_PUBLIC_LEN);
	if (log->has_witness && log->cosigned_s) {
		AZ(note_parse(&note, text.data, text.len, NULL));
		note_sign(&line, note.text, &witness, &log->witness,
			  min_u64(log->cosigned_s, now_s));
		buf_put(&text, line.data, line.len);
	}
	if (log->has_witness) {
		buf_clear(&line);
		note_key_put(&line, &witness);
		json_put_u64(w, "quorum", 1);
		json_begin_array(w, "witnesses");
		json_put_text(w, NULL, line.data, line.len);
		json_end(w);
	}
	json_put_text(w, "head", text.data, text.len);
	json_put_base64url(w, "key", log->key.public, SIGN_PUBLIC_LEN);
	keylog_sign_nonce(signature, &head, nonce + log->replays, &log->key);
	json_put_base64url(w, "signature", signature, sizeof signature);
	json_put_u64(w, "shards", log->shards);
	buf_release(&text);
	buf_release(&line);
}

void keylog_model_search(const struct keylog_model *log, const char *path, uint64_t now_s,
			 struct buf *out)
{
	struct json_writer w = json_writer_open(out);
	struct view v = { log, .size = log->size }, pinned;
	struct keylog_query q = { 0 };
	struct buf proof = BUF_INIT;
	const struct model_entry *e;
	char label[KEYLOG_LABEL_SIZE];
	uint32_t first, epoch, reuse;
	uint64_t nonce;

	AN(sscanf(path,
		  "/v1/transparency/search?label=%39[^&]&from=%" SCNu64 "&peer=%" SCNu64
		  "&since=%" SCNu64 "&checked=%" SCNu64
		  "&versions=%u&first=%u&epoch=%u&reuse=%u&nonce=%" SCNu64,
		  label, &q.from, &q.peer, &q.known.since, &q.known.checked, &q.known.versions,
		  &q.first, &epoch, &reuse, &nonce) == 10);
	AN(keylog_label_parse(&q.label, label));
	keylog_label_path(&q.label, v.path);
	pinned = v;
	pinned.size = q.from;
	if (reuse && epoch == log->epoch && q.peer <= q.from && q.from <= v.size &&
	    leaf_of(&pinned).versions == leaf_of(&v).versions)
		v = pinned;
	else
		put_head(log, now_s, nonce, &w);
	keylog_model_prove(log, &q, v.size, &proof);
	json_put_base64url(&w, "proof", proof.data, proof.len);
	json_begin_array(&w, "lists");
	first = q.first ? q.first : leaf_of(&v).versions;
	for (uint32_t i = 0; first && i < KEYLOG_RECORDS_MAX; i++)
		if ((e = find_version(&v, first - 1 + i)) && e->list.len)
			json_put_base64url(&w, NULL, e->list.data, e->list.len);
	json_writer_close(&w);
	buf_release(&proof);
}
