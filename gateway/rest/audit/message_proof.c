/* GET /v1/messages/proof?shard,offset gives the sender of a message an inclusion proof for it
 * (base/proto/msglog_proof.h). The acknowledgement of the send has the shard and the offset.
 *
 * The handler reads the record, waits briefly for a checkpoint that covers it, and then reads the
 * proof. The record of another account has the same response as an offset that does not exist. */
#include "base/proto/msglog_proof.h"
#include "base/server/conf.h"
#include "gateway/rest/audit_admission.h"
#include "gateway/rest/routes.h"
#include "log/segment/frame.h"

#include <string.h>

#define OFFSET_MAX ((1ull << 53) - 1)
#define CHECKPOINT_WAIT_MS 3000
#define CHECKPOINT_POLL_MS 250

struct proof_request {
	uint32_t shard;
	uint64_t offset;
	struct buf *entry, *checkpoint;
	uint64_t deadline_ms; /* of the wait for a checkpoint */
};

static void on_hashes_loaded(void *arg, const struct audit_prove_inclusion_response *res)
{
	struct http_req *r = arg;
	struct proof_request *p = HTTP_STATE(r, proof_request);
	struct msglog_proof proof = {
		.entry = cursor_of(p->entry->data, p->entry->len),
		.index = p->offset,
		.checkpoint = cursor_of(p->checkpoint->data, p->checkpoint->len),
	};

	if (rest_failed(r, res->status))
		return;
	if (res->proof.len > sizeof proof.hashes) {
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	proof.n_hashes = (unsigned)(res->proof.len / SHA256_LEN);
	if (proof.n_hashes)
		memcpy(proof.hashes, res->proof.data, res->proof.len);
	msglog_proof_put(&r->reply, &proof);
	http_reply(r, 200, REST_TYPE_TEXT);
}

/* Saves the checkpoint and returns its size, or returns 0 if it does not cover the record. If the
 * trust file requires witnesses, only a witnessed checkpoint is of use to the sender. */
static uint64_t save_checkpoint(struct http_req *r, const struct audit_read_head_response *res)
{
	struct proof_request *p = HTTP_STATE(r, proof_request);
	struct audit_head head;
	struct cursor text;
	struct note note;

	if (res->status || audit_head_get(&head, res->head.data, res->head.len, NULL))
		return 0;
	text = r->env->conf->witness.quorum ? head.witnessed : head.checkpoint;
	if (note_parse(&note, text.p, cursor_left(&text), NULL) || note.size <= p->offset)
		return 0;
	p->checkpoint = http_buffer(r);
	buf_put(p->checkpoint, text.p, cursor_left(&text));
	return note.size;
}

static void load_head(struct http_req *r);

static void on_head_loaded(void *arg, const struct audit_read_head_response *res)
{
	struct http_req *r = arg;
	struct proof_request *p = HTTP_STATE(r, proof_request);
	struct audit_prove_inclusion_request request = { .offset = p->offset };

	request.size = save_checkpoint(r, res);
	if (request.size) {
		rest_call_shard(r, p->shard, audit_prove_inclusion(&request, on_hashes_loaded));
	} else if (http_may_wait(r, p->deadline_ms)) {
		http_set_timer(r, CHECKPOINT_POLL_MS, load_head);
	} else {
		const struct conf *conf = r->env->conf;

		r->retry_s = 1 + (conf->witness.quorum ?
					  (uint32_t)(conf->witness.interval_ms / 1000) :
					  0);
		http_problem(
			r, 503, "not-signed", "No signed checkpoint exists yet",
			conf->witness.quorum ?
				"the witnesses have not cosigned the message yet; try again later" :
				"the replicas have not signed the message yet; try again later");
	}
}

static void load_head(struct http_req *r)
{
	rest_call_shard(r, HTTP_STATE(r, proof_request)->shard,
			audit_read_head(NULL, on_head_loaded));
}

/* The copies of a message also name its sender, but they describe other accounts' inboxes. */
static bool is_sent_by(const struct record *record, uint64_t account)
{
	return (record->kind == RECORD_MESSAGE || record->kind == RECORD_RECEIPT) &&
	       record->sender == account && record->part == 0 && !(record->flags & RECORD_MOVED);
}

static void on_record_loaded(void *arg, const struct audit_read_records_response *res)
{
	struct http_req *r = arg;
	struct proof_request *p = HTTP_STATE(r, proof_request);
	struct audit_page page;
	struct record record;

	if (res->status == ST_TRUNCATED) {
		http_problem_status(r, ST_TRUNCATED);
	} else if (res->status || audit_page_get(&page, res->page.data, res->page.len, NULL) ||
		   audit_page_next(&page, &record) != 1 ||
		   !is_sent_by(&record, r->claims.account)) {
		http_problem(r, 404, "not-found", "Not found",
			     "this account has sent no message with that shard and offset");
	} else {
		p->entry = http_buffer(r);
		record_put_entry(p->entry, &record);
		p->deadline_ms = http_now_ms(r) + CHECKPOINT_WAIT_MS;
		load_head(r);
	}
}

static void get_proof(struct http_req *r)
{
	static const struct rate_limit limit = { "message-proofs", 100, 200 };
	struct proof_request *p = HTTP_STATE(r, proof_request);
	struct audit_read_records_request req = { .count = 1 };
	uint64_t shard, last_shard = shard_client_shard_count(r->env->router->shards) - 1;
	bool invalid = false;

	if (!http_query_u64(r, "shard", last_shard, &shard, &invalid) ||
	    !http_query_u64(r, "offset", OFFSET_MAX, &p->offset, &invalid)) {
		rest_bad_request(r,
				 "shard and offset must be those of a message's acknowledgement");
		return;
	}
	p->shard = (uint32_t)shard;
	req.from = p->offset;
	if (rest_limit_device(r, &limit))
		rest_call_shard(r, p->shard, audit_read_records(&req, on_record_loaded));
}

static const struct http_route routes[] = {
	{ "GET", "/v1/messages/proof", get_proof, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_message_proof(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
