/* Loads, advances and saves the signed checkpoints that `quipu-audit verify` keeps between runs. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/codec/json_writer.h"
#include "base/os/file.h"
#include "tools/quipu-audit/reader/history.h"
#include "tools/quipu-audit/reader/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define HISTORY_FORMAT 1
#define FILE_BYTES_MAX (MSGLOG_SHARDS_MAX * NOTE_MAX)

/* Forgets the tree that leaves the smallest gap relative to its age, so that the spacing of the
 * remaining ones grows with their age. */
static void thin_trees(struct shard_history *s)
{
	unsigned i, victim = 1;
	double least = 0;

	for (i = 1; i + 1 < s->n_trees; i++) {
		double gap = (double)(s->trees[i + 1].size - s->trees[i - 1].size) /
			     (double)(s->trees[s->n_trees - 1].size - s->trees[i].size);

		if (i == 1 || gap < least) {
			least = gap;
			victim = i;
		}
	}
	s->n_trees--;
	memmove(&s->trees[victim], &s->trees[victim + 1], (s->n_trees - victim) * sizeof *s->trees);
}

static void add_tree(struct shard_history *s, uint64_t size, const tlog_hash root)
{
	while (s->n_trees && s->trees[s->n_trees - 1].size >= size)
		s->n_trees--;
	if (s->n_trees == HISTORY_TREES_MAX)
		thin_trees(s);
	s->trees[s->n_trees].size = size;
	memcpy(s->trees[s->n_trees++].root, root, sizeof(tlog_hash));
}

static int set_notes(struct shard_history *s, struct cursor checkpoint, struct cursor signers,
		     struct err *e)
{
	struct msglog_checkpoint c;
	struct msglog_signers set;

	if (msglog_checkpoint_parse(&c, checkpoint.p, cursor_left(&checkpoint), e) ||
	    msglog_signers_parse(&set, signers.p, cursor_left(&signers), e))
		return ERR_FORMAT;
	buf_clear(&s->checkpoint_note);
	buf_put(&s->checkpoint_note, checkpoint.p, cursor_left(&checkpoint));
	buf_clear(&s->signers_note);
	buf_put(&s->signers_note, signers.p, cursor_left(&signers));
	s->id = c.id;
	s->signers.version = set.version;
	memcpy(s->signers.hash, set.hash, sizeof set.hash);
	add_tree(s, c.size, c.root);
	return 0;
}

void history_advance(struct history *s, uint32_t shard, unsigned keep, uint64_t seen,
		     struct cursor checkpoint, struct cursor signers)
{
	struct shard_history *current = &s->shards[shard];

	if (current->seen == seen && current->checkpoint_note.len == cursor_left(&checkpoint) &&
	    !memcmp(current->checkpoint_note.data, checkpoint.p, cursor_left(&checkpoint)) &&
	    current->signers_note.len == cursor_left(&signers) &&
	    !memcmp(current->signers_note.data, signers.p, cursor_left(&signers)))
		return;
	current->n_trees = keep;
	current->seen = seen;
	AZ(set_notes(current, checkpoint, signers, NULL));
	s->changed = true;
}

int history_set_cut(struct history *s, const void *p, size_t n, struct err *e)
{
	if (n && n == s->cut_text.len && !memcmp(p, s->cut_text.data, n))
		return 0;
	audit_cut_release(&s->cut);
	buf_clear(&s->cut_text);
	buf_put(&s->cut_text, p, n);
	s->changed = true;
	return audit_cut_parse(&s->cut, p, n, NULL, e);
}

void history_extend(struct history *s, uint32_t shards)
{
	if (shards > s->n_shards)
		s->shards = xrealloc(s->shards, shards * sizeof *s->shards);
	while (s->n_shards < shards)
		s->shards[s->n_shards++] = (struct shard_history){ 0 };
}

/* ---- The file ---------------------------------------------------------------------------- */

static int load_shard(struct shard_history *s, json_t *o, struct err *e)
{
	const char *checkpoint, *signers, *hex;
	json_t *earlier, *tree;
	json_int_t size, seen;
	tlog_hash root;
	size_t i;

	if (json_unpack(o, "{s:s,s:s,s:I,s:o}", "checkpoint", &checkpoint, "signers", &signers,
			"seen", &seen, "earlier", &earlier) ||
	    seen < 0)
		return err_set(e, ERR_FORMAT, "a field is missing or invalid");
	s->seen = (uint64_t)seen;
	json_array_foreach(earlier, i, tree) {
		if (json_unpack(tree, "[I,s]", &size, &hex) || size < 0 ||
		    !hex_decode(root, sizeof root, hex))
			return err_set(e, ERR_FORMAT, "an earlier tree is malformed");
		add_tree(s, (uint64_t)size, root);
	}
	return set_notes(s, cursor_of(checkpoint, strlen(checkpoint)),
			 cursor_of(signers, strlen(signers)), e);
}

static int load_shards(struct history *s, json_t *file, struct err *e)
{
	char cluster[33];
	const char *hex;
	json_t *cut = json_object_get(file, "cut"), *shards, *o;
	int format;
	size_t i;

	if (json_unpack(file, "{s:i,s:s,s:o}", "format", &format, "cluster", &hex, "shards",
			&shards) ||
	    format != HISTORY_FORMAT || !json_array_size(shards) ||
	    json_array_size(shards) > MSGLOG_SHARDS_MAX)
		return err_set(e, ERR_FORMAT, "not a state file of format %d", HISTORY_FORMAT);
	if (strcmp(hex, hex_encode(cluster, s->cluster, sizeof s->cluster)))
		return err_set(e, ERR_FORMAT, "the trust file is of another cluster");
	if (cut && history_set_cut(s, json_string_value(cut), json_string_length(cut), e))
		return ERR_FORMAT;
	s->changed = false;
	history_extend(s, (uint32_t)json_array_size(shards));
	AN(s->shards);
	json_array_foreach(shards, i, o)
		if (!json_is_null(o) && load_shard(&s->shards[i], o, e))
			return err_wrap(e, "shard %zu", i);
	return 0;
}

int history_parse(struct history *s, const void *p, size_t n, struct err *e)
{
	json_error_t error;
	json_t *file = json_loadb(p, n, JSON_REJECT_DUPLICATES, &error);
	int rv = file ? load_shards(s, file, e) : err_set(e, ERR_FORMAT, "%s", error.text);

	json_decref(file);
	return rv;
}

static int take_lock(struct history *s, struct err *e)
{
	char *path = xasprintf("%s.lock", s->path);
	int rv = 0;

	s->lock = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
	if (s->lock < 0)
		rv = err_errno(e, errno, "cannot create %s", path);
	else if (flock(s->lock, LOCK_EX | LOCK_NB))
		rv = err_set(e, ERR_LOCKED, "another process is using state file %s", s->path);
	free(path);
	return rv;
}

int history_open(struct history *s, const char *path, const struct msglog_trust *trust,
		 struct err *e)
{
	struct buf text = BUF_INIT;
	int rv;

	*s = (struct history){ .path = path, .lock = -1 };
	memcpy(s->cluster, trust->cluster, sizeof s->cluster);
	history_extend(s, trust->shards);
	if (path && take_lock(s, e))
		return e->code;
	if (!state_file_exists(path))
		return 0;
	rv = state_file_read(path, FILE_BYTES_MAX, &text, e);
	if (!rv)
		rv = history_parse(s, text.data, text.len, e);
	buf_release(&text);
	return rv ? err_wrap(e, "cannot load state file %s", path) : 0;
}

void history_close(struct history *s)
{
	uint32_t i;

	for (i = 0; i < s->n_shards; i++) {
		buf_release(&s->shards[i].checkpoint_note);
		buf_release(&s->shards[i].signers_note);
	}
	free(s->shards);
	buf_release(&s->cut_text);
	audit_cut_release(&s->cut);
	if (s->lock >= 0)
		close(s->lock);
}

static json_t *shard_json(const struct shard_history *s)
{
	char hex[2 * sizeof(tlog_hash) + 1];
	json_t *earlier;
	unsigned i;

	if (!s->n_trees)
		return json_null();
	earlier = json_array();
	for (i = 0; i + 1 < s->n_trees; i++)
		json_array_append_new(
			earlier, json_pack("[I,s]", (json_int_t)s->trees[i].size,
					   hex_encode(hex, s->trees[i].root, sizeof(tlog_hash))));
	return json_pack("{s:s%,s:s%,s:I,s:o}", "checkpoint", s->checkpoint_note.data,
			 s->checkpoint_note.len, "signers", s->signers_note.data,
			 s->signers_note.len, "seen", (json_int_t)s->seen, "earlier", earlier);
}

int history_put(struct buf *out, const struct history *s, struct err *e)
{
	struct json_writer w = json_writer_open(out);
	uint32_t i;

	json_put_u64(&w, "format", HISTORY_FORMAT);
	json_put_hex(&w, "cluster", s->cluster, sizeof s->cluster);
	if (s->cut_text.len)
		json_put_text(&w, "cut", (const char *)s->cut_text.data, s->cut_text.len);
	json_begin_array(&w, "shards");
	for (i = 0; i < s->n_shards; i++) {
		json_t *shard = shard_json(&s->shards[i]);
		char *text = json_dumps(shard, JSON_COMPACT | JSON_ENCODE_ANY), *line;

		json_decref(shard);
		if (!text)
			return err_set(e, ERR_FORMAT, "a note of shard %u is not UTF-8", i);
		line = xasprintf("\n%s", text);
		json_put_encoded(&w, NULL, line, strlen(line));
		free(line);
		free(text);
	}
	json_writer_close(&w);
	buf_u8(out, '\n');
	return 0;
}

int history_save(struct history *s, struct err *e)
{
	struct buf text = BUF_INIT;
	int rv;

	if (!s->path || !s->changed)
		return 0;
	rv = history_put(&text, s, e);
	if (!rv)
		rv = state_file_write(s->path, &text, e);
	s->changed = rv != 0;
	buf_release(&text);
	return rv ? err_wrap(e, "cannot save state file %s", s->path) : 0;
}

char *history_save_evidence(const struct history *s, uint32_t shard,
			    const struct audit_head *verified, const struct audit_head *conflicting,
			    struct err *e)
{
	const struct {
		const char *name;
		struct cursor note;
	} files[] = {
		{ "verified.checkpoint", verified->checkpoint },
		{ "verified.signers", verified->signers },
		{ "conflicting.checkpoint", conflicting->checkpoint },
		{ "conflicting.signers", conflicting->signers },
		{ "witnessed.checkpoint", conflicting->witnessed },
	};
	struct hash_part parts[sizeof files / sizeof *files];
	char hex[17], *dir;
	tlog_hash id;
	unsigned i;
	int rv = 0;

	/* The name depends on the contents, so that no run overwrites the evidence of another. */
	for (i = 0; i < sizeof files / sizeof *files; i++)
		parts[i] = (struct hash_part){ files[i].note.p, cursor_left(&files[i].note) };
	sha256_parts(parts, i, id);
	dir = xasprintf("%s.evidence-%u-%s", s->path ? s->path : "quipu-audit", shard,
			hex_encode(hex, id, 8));
	if (mkdir(dir, 0777) && errno != EEXIST)
		rv = err_errno(e, errno, "cannot create directory %s", dir);
	for (i = 0; i < sizeof files / sizeof *files && !rv; i++) {
		char *path = xasprintf("%s/%s", dir, files[i].name);

		if (parts[i].n)
			rv = file_write_atomic(path, ".new", parts[i].p, parts[i].n, 0666, 0, e);
		free(path);
	}
	if (!rv && !file_sync_parent(dir, e))
		return dir;
	free(dir);
	return NULL;
}
