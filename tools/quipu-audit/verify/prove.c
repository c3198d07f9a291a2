/* `quipu-audit prove` and `quipu-audit check-proof`: inclusion proofs for single records.
 *
 * A proof has a checkpoint but not the keys of its signers, and a trust file has only the hash of
 * one signer set. Checking therefore needs the signer sets, from a source or from the directory of
 * --signers. Neither is trusted. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/map.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "base/proto/msglog_proof.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/sentence.h"
#include "tools/quipu-audit/verify/result.h"
#include "tools/quipu-audit/verify/trees.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define SETS_SEARCHED_MAX 4096 /* signer sets that may have signed the checkpoint of a proof */
#define CATCH_UP_MS 10000 /* wait for a cluster whose checkpoint is older than that of a proof */

struct signers_store {
	struct tool *tool;
	uint32_t shard;
	struct map notes; /* version -> struct buf; the sets that have been read */
};

static char *signers_path(const struct signers_store *store, uint64_t version)
{
	return xasprintf("%s/%u-%" PRIu64 ".signers", store->tool->proof.signers_dir, store->shard,
			 version);
}

static int read_signers(const struct signers_store *store, uint64_t version, struct buf *out,
			struct err *e)
{
	struct audit_request request = { .op = AUDIT_Q_SIGNERS, .from = version };
	char *path;
	int rv;

	if (store->tool->source)
		return source_query(store->tool->source, store->shard, &request, out, e);
	path = signers_path(store, version);
	rv = file_read_all(path, NOTE_MAX, out, e);
	free(path);
	return rv;
}

static int fetch_signers(void *arg, uint64_t version, struct buf *out, struct err *e)
{
	struct signers_store *store = arg;
	struct buf *note = map_get(&store->notes, version);

	if (!note) {
		note = xcalloc(1, sizeof *note);
		map_put(&store->notes, version, note);
		if (read_signers(store, version, note, e))
			return e->code;
	}
	buf_put(out, note->data, note->len);
	return 0;
}

static void release_signers(struct signers_store *store)
{
	MAP_FOREACH(slot, &store->notes) {
		buf_release(slot->val);
		free(slot->val);
	}
	map_release(&store->notes);
}

static int save_signers(const struct signers_store *store, struct err *e)
{
	const char *dir = store->tool->proof.signers_dir;

	if (mkdir(dir, 0777) && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", dir);
	MAP_FOREACH(slot, &store->notes) {
		const struct buf *note = slot->val;
		char *path = signers_path(store, slot->key);
		int rv = file_write_atomic(path, ".new", note->data, note->len, 0666, 0, e);

		free(path);
		if (rv)
			return rv;
	}
	return 0;
}

static uint64_t latest_saved_version(const struct signers_store *store)
{
	uint64_t version = store->tool->trust.pins[store->shard].version;
	bool exists = true;

	while (exists) {
		char *path = signers_path(store, version + 1);

		exists = !access(path, F_OK);
		version += exists;
		free(path);
	}
	return version;
}

/* Verifies a checkpoint with the newest signer set, up to version `latest`, that accepts it. */
static int search_signers(struct signers_store *store, uint64_t latest, struct cursor note,
			  struct msglog_checkpoint *c, struct err *e)
{
	const struct msglog_trust *trust = &store->tool->trust;
	struct msglog_pin pin = trust->pins[store->shard];
	struct msglog_signers set;
	struct err rejection = { 0 };
	uint64_t version;

	for (version = latest; version && latest - version < SETS_SEARCHED_MAX; version--) {
		if (msglog_signers_verify(&set, trust, store->shard, &pin, version, fetch_signers,
					  store, e))
			return err_wrap(e, "cannot verify signer set %" PRIu64, version);
		if (!msglog_checkpoint_verify(c, note.p, cursor_left(&note), trust, &set, e))
			return 0;
		if (!rejection.code)
			rejection = *e;
		pin.version = version;
		memcpy(pin.hash, set.hash, sizeof pin.hash);
	}
	return err_set(e, ERR_SIGNATURE, "no known signer set accepts its checkpoint: %s",
		       rejection.msg);
}

static int report_error(const char *object, const struct err *e)
{
	if (e->code == ERR_CLOSED)
		return AUDIT_INTERRUPTED;
	return tool_report(e->code == ERR_SIGNATURE || e->code == ERR_FORMAT ||
					   e->code == ERR_CORRUPT ?
				   AUDIT_FAILED :
				   AUDIT_UNAVAILABLE,
			   "%s: %s", object, e->msg);
}

/* Follows the signer sets of shard 0 until one pins `shard`, which the trust file lacks. With a
 * source the shard is already trusted, and this only collects the sets for --signers. */
static int trust_added_shard(struct signers_store *store, uint32_t shard, struct err *e)
{
	struct msglog_trust *trust = &store->tool->trust;
	struct msglog_pin pin = trust->pins[0];
	struct msglog_signers set;

	for (uint64_t version = pin.version;; version++) {
		if (msglog_signers_verify(&set, trust, 0, &pin, version, fetch_signers, store, e) ||
		    msglog_trust_extend(trust, &set, fetch_signers, store, e))
			return err_wrap(e, "cannot find the keys of the added shard %u", shard);
		if (shard < msglog_signed_shards(&set))
			return 0;
		pin.version = version;
		memcpy(pin.hash, set.hash, sizeof pin.hash);
	}
}

/* Verifies the checkpoint of a proof, and returns the exit status. `r` has the latest signer set of
 * the source, and is NULL without a source. The sets are saved only after they have passed, so that
 * a source cannot replace those that earlier proofs need. */
static int verify_checkpoint(struct tool *t, const struct reader *r, uint32_t shard,
			     struct cursor note, struct msglog_checkpoint *c)
{
	struct signers_store store = { .tool = t, .shard = shard }, shard_0 = { .tool = t };
	int status = AUDIT_OK;
	struct err e;

	map_init(&store.notes);
	map_init(&shard_0.notes);
	if ((shard >= t->trust_file_shards && trust_added_shard(&shard_0, shard, &e)) ||
	    search_signers(&store, r ? r->signers.version : latest_saved_version(&store), note, c,
			   &e))
		status = report_error("cannot verify the proof", &e);
	else if (r && t->proof.signers_dir &&
		 (save_signers(&shard_0, &e) || save_signers(&store, &e)))
		status = tool_report(AUDIT_USAGE, "cannot save the signer sets: %s", e.msg);
	release_signers(&shard_0);
	release_signers(&store);
	return status;
}

/* ---- prove ------------------------------------------------------------------------------- */

/* Finds the record of --offset or --message-id, and leaves its log entry in `entry`. */
static enum reader_event find_record(const struct tool *t, struct reader *r, const uint8_t *mid,
				     struct buf *entry, uint64_t *offset)
{
	enum reader_event event;
	struct record record;

	if (!mid) {
		reader_seek(r, t->proof.offset);
		r->stop = t->proof.offset + 1;
	}
	while ((event = reader_next(r, &record)) > READER_END) {
		/* Without --shard, skip the copies for senders, members and slot moves. */
		bool skipped = event == READER_GAP ||
			       (t->shard == ALL_SHARDS &&
				(record.part || record.flags & RECORD_MOVED));

		if (skipped || (mid && memcmp(record.mid, mid, sizeof record.mid)))
			continue;
		record_put_entry(entry, &record);
		*offset = record.offset;
		return READER_RECORD;
	}
	return event;
}

static int build_proof(struct tool *t, struct reader *r, struct msglog_proof *proof, struct err *e)
{
	struct audit_request request = { .op = AUDIT_Q_INCLUSION,
					 .from = proof->index,
					 .size = r->end };
	struct buf hashes = BUF_INIT;
	struct msglog_checkpoint c;
	struct audit_head head;
	int rv = source_query(t->source, r->shard, &request, &hashes, e);

	if (!rv && hashes.len && hashes.len <= sizeof proof->hashes) {
		memcpy(proof->hashes, hashes.data, hashes.len);
		proof->n_hashes = (unsigned)(hashes.len / sizeof(tlog_hash));
	}
	buf_release(&hashes);
	if (rv || audit_head_get(&head, r->head.data, r->head.len, e))
		return e->code;
	proof->checkpoint = head.checkpoint;
	if (t->trust.witness_quorum &&
	    !msglog_checkpoint_parse(&c, head.witnessed.p, cursor_left(&head.witnessed), NULL) &&
	    c.size == r->end)
		proof->checkpoint = head.witnessed;
	return msglog_proof_verify_inclusion(proof, e);
}

static int print_proof(struct tool *t, struct reader *r, struct msglog_proof *proof)
{
	struct msglog_checkpoint c;
	struct buf text = BUF_INIT;
	struct err e;
	int status;

	if (build_proof(t, r, proof, &e))
		return report_error("cannot build the proof", &e);
	status = verify_checkpoint(t, r, r->shard, proof->checkpoint, &c);
	if (status)
		return status;
	msglog_proof_put(&text, proof);
	if (file_write_all(STDOUT_FILENO, text.data, text.len, "the proof", &e))
		status = tool_report(AUDIT_USAGE, "%s", e.msg);
	buf_release(&text);
	return status;
}

/* Prints the proof if the shard has the record. Returns AUDIT_INCOMPLETE if it does not. */
static int prove_in_shard(struct tool *t, uint32_t shard, const uint8_t *mid)
{
	uint64_t end = t->source->bounds[shard].end;
	struct buf entry = BUF_INIT;
	enum reader_event event = READER_FAILED;
	struct msglog_proof proof = { 0 };
	int status = AUDIT_INCOMPLETE;
	struct reader r;

	tool_reader_init(t, &r, shard);
	if (!reader_update(&r, mid ? end : t->proof.offset < end ? t->proof.offset + 1 : 0))
		event = find_record(t, &r, mid, &entry, &proof.index);
	proof.entry = cursor_of(entry.data, entry.len);
	if (event == READER_FAILED)
		status = tool_report_finding(&r.finding);
	else if (event == READER_RECORD)
		status = print_proof(t, &r, &proof);
	reader_release(&r);
	buf_release(&entry);
	return status;
}

int cmd_prove(struct tool *t)
{
	uint8_t mid[16];
	uint32_t shard;
	int status;

	if (!t->proof.message_id == (t->proof.offset == FINDING_NO_OFFSET) ||
	    (!t->proof.message_id && t->shard == ALL_SHARDS))
		return cli_usage_error("specify either --shard and --offset, or --message-id");
	if (t->proof.message_id && !hex_decode(mid, sizeof mid, t->proof.message_id))
		return cli_usage_error("--message-id must be 32 lowercase hexadecimal digits");
	status = tool_open_all(t);
	if (status)
		return status;
	for (shard = t->first_shard; shard < t->end_shard; shard++) {
		status = prove_in_shard(t, shard, t->proof.message_id ? mid : NULL);
		if (status != AUDIT_INCOMPLETE)
			return status;
	}
	return tool_report(AUDIT_INCOMPLETE,
			   "cannot prove the record: it is not among the retained, signed records");
}

/* ---- check-proof ------------------------------------------------------------------------- */

static void print_record(const struct tool *t, const struct record *r,
			 const struct msglog_checkpoint *c)
{
	static const uint8_t no_mid[sizeof r->mid];
	char mid[33], sender[17], recipient[17];
	struct buf sentence = BUF_INIT;
	const char *key;
	json_t *o, *v;

	snprintf(sender, sizeof sender, "%016" PRIx64, r->sender);
	snprintf(recipient, sizeof recipient, "%016" PRIx64, r->key);
	o = json_pack("{s:I,s:I,s:s,s:o,s:I,s:s,s:I,s:s,s:s,s:I,s:I,s:o,s:i,s:i,s:b}", "shard",
		      (json_int_t)c->id.shard, "offset", (json_int_t)r->offset, "kind",
		      record_kind_name(r->kind), "time", result_time(r->time_ms / 1000), "lamport",
		      (json_int_t)r->lamport, "from", sender, "device", (json_int_t)r->device, "to",
		      recipient, "mid", hex_encode(mid, r->mid, sizeof r->mid), "epoch",
		      (json_int_t)c->id.epoch, "checkpoint_size", (json_int_t)c->size, "signed_at",
		      result_time(c->time_s), "cosignatures", (int)c->cosignatures, "witnesses",
		      (int)c->witnesses, "compared_with_log", t->source != NULL);
	if (r->flags & RECORD_MOVED)
		json_object_update_new(o, json_pack("{s:I,s:I,s:o}", "first_shard",
						    (json_int_t)r->first_shard, "first_offset",
						    (json_int_t)r->first_offset, "first_time",
						    result_time(r->first_time_ms / 1000)));
	/* The server's own records lack some of the fields. */
	if (!r->sender) {
		json_object_del(o, "from");
		json_object_del(o, "device");
	}
	if (!r->key)
		json_object_del(o, "to");
	if (!memcmp(r->mid, no_mid, sizeof no_mid))
		json_object_del(o, "mid");
	if (r->key)
		sentence_put(&sentence, r);
	if (r->kind == RECORD_ERASE)
		buf_puts(&sentence, " This record does not show that its data was destroyed; "
				    "`quipu-audit certify` checks that.");
	if (t->json) {
		json_dumpf(o, stdout, JSON_COMPACT);
		putchar('\n');
	} else {
		puts(t->source ? "The proof is valid, and the source's checkpoint extends it." :
				 "The proof is valid. It was not compared with the current log.");
		if (sentence.len)
			printf("The log records this at %s: %.*s\n",
			       json_string_value(json_object_get(o, "time")), (int)sentence.len,
			       (const char *)sentence.data);
		json_object_foreach(o, key, v) {
			if (json_is_string(v))
				printf("%-16s %s\n", key, json_string_value(v));
			else if (json_is_integer(v))
				printf("%-16s %lld\n", key, json_integer_value(v));
		}
	}
	buf_release(&sentence);
	json_decref(o);
}

/* Checks that the source's log still has the tree of the proof's checkpoint. */
static int check_current(const struct reader *r, const struct msglog_checkpoint *c)
{
	struct verified_tree tree = { .size = c->size };
	bool is_prefix;
	struct err e;

	memcpy(tree.root, c->root, sizeof tree.root);
	if (tree_prove_prefix(r->source, &tree, &r->checkpoint, &is_prefix, &e))
		return report_error("cannot compare the proof with the log", &e);
	if (is_prefix)
		return AUDIT_OK;
	if (c->id.epoch != r->checkpoint.id.epoch)
		return tool_report(AUDIT_NEW_EPOCH,
				   "the proof is validly signed in epoch %u, but the log of epoch "
				   "%u does not extend its checkpoint",
				   c->id.epoch, r->checkpoint.id.epoch);
	if (!r->source->live && c->size > r->checkpoint.size)
		return tool_report(AUDIT_UNAVAILABLE,
				   "the proof is validly signed, but %s is older", r->source->name);
	return tool_report(AUDIT_FAILED,
			   "the proof is validly signed, but the log of shard %u does not extend "
			   "its checkpoint: keep the proof as evidence of a fork or rollback",
			   r->shard);
}

/* Like reader_update(), but gives a cluster time to reach the checkpoint of the proof. A deposed
 * leader may serve an older one for a moment, and witnesses sign later than the nodes. */
static enum finding_class catch_up(struct reader *r, const struct msglog_checkpoint *c)
{
	enum finding_class class = reader_update(r, 0);

	if (class || r->end >= c->size || r->checkpoint.id.epoch > c->id.epoch)
		return class;
	r->source->patience_ms = min_u64(r->source->patience_ms, CATCH_UP_MS);
	class = reader_update(r, c->size);
	return class == FINDING_UNAVAILABLE ? reader_update(r, 0) : class;
}

/* `r` is NULL without a source. */
static int check_signatures(struct tool *t, struct reader *r, struct cursor note,
			    struct msglog_checkpoint *c)
{
	int status;

	if (r && catch_up(r, c))
		return tool_report_finding(&r->finding);
	status = verify_checkpoint(t, r, c->id.shard, note, c);
	if (status && status != AUDIT_USAGE && !t->live.n_servers)
		tool_report(status,
			    "the signers may have changed since %s was written; "
			    "use --server to fetch their keys",
			    r ? r->source->name : t->proof.signers_dir);
	if (!status && r)
		status = check_current(r, c);
	/* Witnesses also vouch for the checkpoints that a witnessed one extends. */
	if (status || c->witnesses >= t->trust.witness_quorum || (r && c->size <= r->end))
		return status;
	return tool_report(AUDIT_UNAVAILABLE,
			   "%s: its checkpoint has %u of %u required witness cosignatures; "
			   "check it against the cluster after the witnesses have signed",
			   t->argv[0], c->witnesses, t->trust.witness_quorum);
}

/* Opens the source for the proof's shard only, because a bundle may lack the others. */
static int check_with_source(struct tool *t, struct cursor note, struct msglog_checkpoint *c)
{
	struct reader r;
	int status;

	t->public_only = true;
	t->shard = c->id.shard;
	status = tool_open_all(t);
	if (status)
		return status;
	reader_init(&r, t->source, &t->trust, t->shard, NULL);
	status = check_signatures(t, &r, note, c);
	reader_release(&r);
	return status;
}

static bool has_source(const struct tool *t)
{
	return t->live.n_servers || t->backup || t->bundle;
}

static int check_proof(struct tool *t, const struct buf *text, struct buf *entry)
{
	struct msglog_checkpoint c;
	struct msglog_proof proof;
	struct record record;
	struct err e;
	int status;

	if (msglog_proof_parse(&proof, entry, text->data, text->len, &e) ||
	    msglog_proof_verify_inclusion(&proof, &e) ||
	    msglog_checkpoint_parse(&c, proof.checkpoint.p, cursor_left(&proof.checkpoint), &e))
		return report_error(t->argv[0], &e);
	if (memcmp(c.id.cluster, t->trust.cluster, sizeof c.id.cluster))
		return tool_report(AUDIT_FAILED, "%s: the proof is for another cluster",
				   t->argv[0]);
	if (record_get_entry(&record, entry->data, entry->len))
		return tool_report(AUDIT_FAILED, "%s: the entry is not a record", t->argv[0]);
	record.offset = proof.index;
	status = has_source(t) ? check_with_source(t, proof.checkpoint, &c) :
				 check_signatures(t, NULL, proof.checkpoint, &c);
	if (!status)
		print_record(t, &record, &c);
	return status;
}

int cmd_check_proof(struct tool *t)
{
	struct buf text = BUF_INIT, entry = BUF_INIT;
	struct err e;
	int status;

	if (!has_source(t) && !t->proof.signers_dir)
		return cli_usage_error("specify --server, --backup, --bundle or --signers");
	status = tool_load_trust(t);
	if (!status && file_read_all(t->argv[0], MSGLOG_PROOF_MAX, &text, &e))
		status = tool_report(AUDIT_USAGE, "%s", e.msg);
	if (!status)
		status = check_proof(t, &text, &entry);
	buf_release(&text);
	buf_release(&entry);
	return status;
}
