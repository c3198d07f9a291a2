/* `quipu-audit prove` and `quipu-audit check-proof`: inclusion proofs for single records.
 *
 * A proof has a checkpoint but not the keys of its signers, and a trust file has only the hash of
 * one signer set. Checking therefore needs the signer sets, from a source or from the directory of
 * --signers. Neither is trusted. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/os/file.h"
#include "base/proto/msglog_proof.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/verify/result.h"
#include "tools/quipu-audit/verify/trees.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define SETS_SEARCHED_MAX 4096 /* signer sets that may have signed the checkpoint of a proof */

struct signers_store {
	const struct tool *tool;
	uint32_t shard;
};

static char *signers_path(const struct signers_store *store, uint64_t version)
{
	return xasprintf("%s/%u-%" PRIu64 ".signers", store->tool->proof.signers_dir, store->shard,
			 version);
}

/* Reads a signer set from the source and copies it to the directory, or reads it from there. */
static int fetch_signers(void *arg, uint64_t version, struct buf *out, struct err *e)
{
	const struct signers_store *store = arg;
	const struct tool *t = store->tool;
	struct audit_request request = { .op = AUDIT_Q_SIGNERS, .from = version };
	char *path = t->proof.signers_dir ? signers_path(store, version) : NULL;
	struct buf note = BUF_INIT;
	int rv = t->source ? source_query(t->source, store->shard, &request, &note, e) :
			     file_read_all(path, NOTE_MAX, &note, e);

	if (!rv && t->source && path) {
		if (mkdir(t->proof.signers_dir, 0777) && errno != EEXIST)
			rv = err_errno(e, errno, "cannot create directory %s",
				       t->proof.signers_dir);
		else
			rv = file_write_atomic(path, ".new", note.data, note.len, 0666, 0, e);
	}
	if (!rv)
		buf_put(out, note.data, note.len);
	buf_release(&note);
	free(path);
	return rv;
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
static int verify_checkpoint(struct signers_store *store, uint64_t latest, struct cursor note,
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
		/* Without --shard, skip the copies in the inboxes of the sender or of members. */
		if (event == READER_GAP || (mid && (memcmp(record.mid, mid, sizeof record.mid) ||
						    (record.part && t->shard == ALL_SHARDS))))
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
	struct signers_store store = { t, r->shard };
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
	if (msglog_proof_verify_inclusion(proof, e))
		return e->code;
	return verify_checkpoint(&store, r->signers.version, proof->checkpoint, &c, e);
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

/* Prints the proof if the shard has the record. Returns AUDIT_INCOMPLETE if it does not. */
static int prove_in_shard(struct tool *t, uint32_t shard, const uint8_t *mid)
{
	uint64_t end = t->source->bounds[shard].end;
	struct buf entry = BUF_INIT, text = BUF_INIT;
	enum reader_event event = READER_FAILED;
	struct msglog_proof proof = { 0 };
	int status = AUDIT_INCOMPLETE;
	struct reader r;
	struct err e;

	tool_reader_init(t, &r, shard);
	if (!reader_update(&r, mid ? end : t->proof.offset < end ? t->proof.offset + 1 : 0))
		event = find_record(t, &r, mid, &entry, &proof.index);
	proof.entry = cursor_of(entry.data, entry.len);
	if (event == READER_FAILED) {
		status = tool_report_finding(&r.finding);
	} else if (event == READER_RECORD && build_proof(t, &r, &proof, &e)) {
		status = report_error("cannot build the proof", &e);
	} else if (event == READER_RECORD) {
		msglog_proof_put(&text, &proof);
		status = file_write_all(STDOUT_FILENO, text.data, text.len, "the proof", &e) ?
				 tool_report(AUDIT_USAGE, "%s", e.msg) :
				 AUDIT_OK;
	}
	reader_release(&r);
	buf_release(&entry);
	buf_release(&text);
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
	status = tool_open(t);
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
	char mid[33], sender[17], recipient[17];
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
	if (t->json) {
		json_dumpf(o, stdout, JSON_COMPACT);
		putchar('\n');
	} else {
		puts(t->source ? "The proof is valid, and the latest checkpoint extends it." :
				 "The proof is valid. It was not compared with the current log.");
		json_object_foreach(o, key, v) {
			if (json_is_string(v))
				printf("%-16s %s\n", key, json_string_value(v));
			else if (json_is_integer(v))
				printf("%-16s %lld\n", key, json_integer_value(v));
		}
	}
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

static int check_signatures(struct tool *t, struct cursor note, struct msglog_checkpoint *c)
{
	struct signers_store store = { t, c->id.shard };
	struct reader r;
	struct err e;
	int status = AUDIT_OK;

	if (t->source) {
		reader_init(&r, t->source, &t->trust, store.shard, NULL);
		if (reader_update(&r, 0))
			status = tool_report_finding(&r.finding);
	}
	if (!status &&
	    verify_checkpoint(&store, t->source ? r.signers.version : latest_saved_version(&store),
			      note, c, &e))
		status = report_error(t->argv[0], &e);
	if (!status && t->source)
		status = check_current(&r, c);
	/* Witnesses also vouch for the checkpoints that a witnessed one extends. */
	if (!status && c->witnesses < t->trust.witness_quorum && !(t->source && c->size <= r.end))
		status = tool_report(
			AUDIT_UNAVAILABLE,
			"%s: its checkpoint has %u of %u required witness cosignatures; "
			"check it against the cluster after the witnesses have signed",
			t->argv[0], c->witnesses, t->trust.witness_quorum);
	if (t->source)
		reader_release(&r);
	return status;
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
	if (memcmp(c.id.cluster, t->trust.cluster, sizeof c.id.cluster) ||
	    c.id.shard >= t->trust.shards)
		return tool_report(AUDIT_FAILED, "%s: the proof is for another cluster",
				   t->argv[0]);
	if (record_get_entry(&record, entry->data, entry->len))
		return tool_report(AUDIT_FAILED, "%s: the entry is not a record", t->argv[0]);
	record.offset = proof.index;
	status = check_signatures(t, proof.checkpoint, &c);
	if (!status)
		print_record(t, &record, &c);
	return status;
}

int cmd_check_proof(struct tool *t)
{
	bool has_source = t->live.n_servers || t->backup || t->bundle;
	struct buf text = BUF_INIT, entry = BUF_INIT;
	struct err e;
	int status;

	if (!has_source && !t->proof.signers_dir)
		return cli_usage_error("specify --server, --backup, --bundle or --signers");
	t->public_only = true;
	status = has_source ? tool_open(t) : tool_load_trust(t);
	if (!status && file_read_all(t->argv[0], MSGLOG_PROOF_MAX, &text, &e))
		status = tool_report(AUDIT_USAGE, "%s", e.msg);
	if (!status)
		status = check_proof(t, &text, &entry);
	buf_release(&text);
	buf_release(&entry);
	return status;
}
