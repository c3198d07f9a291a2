/* Encodes and decodes the heads and pages that auditors download. */
#include "services/audit/audit.h"
#include "base/codec/json_writer.h"
#include "base/proto/msglog.h"
#include "log/segment/frame.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void audit_put_note(struct buf *out, struct cursor note)
{
	buf_lv(out, note.p, cursor_left(&note));
}

static struct cursor get_note(struct cursor *in)
{
	size_t len;
	const uint8_t *p = cursor_lv(in, NOTE_MAX, &len);

	return cursor_of(p, len);
}

int audit_head_get(struct audit_head *head, const void *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);

	head->signers = get_note(&in);
	head->checkpoint = get_note(&in);
	head->witnessed = get_note(&in);
	if (!cursor_done(&in))
		return err_set(e, ERR_FORMAT, "cannot decode the head of the log: wrong length");
	return 0;
}

void audit_page_put_header(uint8_t out[AUDIT_PAGE_HEADER], const struct audit_page *page)
{
	put_u64(out, page->first);
	put_u64(out + 8, page->size);
	put_u32(out + 16, page->count);
	put_u32(out + 20, page->n_proof);
	put_u32(out + 24, (uint32_t)cursor_left(&page->records));
}

void audit_page_put(struct buf *out, const struct audit_page *page)
{
	audit_page_put_header(buf_extend(out, AUDIT_PAGE_HEADER), page);
	buf_put(out, page->records.p, cursor_left(&page->records));
	buf_put(out, page->proof, page->n_proof * sizeof *page->proof);
}

void audit_page_put_record(struct buf *out, uint64_t offset, struct bytes record, uint64_t size,
			   struct tree_reader *tree)
{
	tlog_hash proof[TLOG_RANGE_PROOF_MAX];
	struct audit_page page = { .first = offset,
				   .size = size,
				   .count = 1,
				   .proof = proof,
				   .records = cursor_of(record.data, record.len) };

	page.n_proof = tlog_prove_range(offset, offset + 1, size, tree_read, tree, proof);
	audit_page_put(out, &page);
}

int audit_page_get(struct audit_page *page, const void *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);
	const uint8_t *records;
	uint32_t len;

	page->first = cursor_u64(&in);
	page->size = cursor_u64(&in);
	page->count = cursor_u32(&in);
	page->n_proof = cursor_u32(&in);
	page->n_read = 0;
	len = cursor_u32(&in);
	records = cursor_bytes(&in, len);
	page->records = cursor_of(records, records ? len : 0);
	page->proof = (const void *)cursor_bytes(&in, (size_t)page->n_proof * sizeof *page->proof);
	/* A record is longer than its hash, so `count` hashes need less memory than the page. */
	if (!cursor_done(&in) || page->n_proof > TLOG_RANGE_PROOF_MAX ||
	    page->count > len / SHA256_LEN || page->first > TLOG_SIZE_MAX)
		return err_set(e, ERR_FORMAT, "cannot decode a page of records: invalid header");
	return 0;
}

int audit_page_next(struct audit_page *page, struct record *r)
{
	if (page->n_read == page->count)
		return cursor_done(&page->records) ? 0 : ERR_FORMAT;
	if (record_decode(r, &page->records))
		return ERR_FORMAT;
	r->offset = page->first + page->n_read++;
	return 1;
}

/* The payload is compact JSON, in which a string cannot contain an unescaped quotation mark. A
 * search for the encoded field is therefore enough, and is much faster than parsing. */
static bool action_has_field(const struct record *r, const char *name, const char *value)
{
	struct buf object = BUF_INIT;
	struct json_writer w = json_writer_open(&object);
	bool found;

	json_put_string(&w, name, value);
	/* The object is not closed, and its opening brace is skipped. */
	found = r->payload_len &&
		memmem(r->payload, r->payload_len, object.data + 1, object.len - 1);
	buf_release(&object);
	return found;
}

static bool action_concerns_account(const struct record *r, uint64_t account)
{
	char id[17];

	snprintf(id, sizeof id, "%016" PRIx64, account);
	return action_has_field(r, "target", id) || action_has_field(r, "action", "failure");
}

bool audit_concerns_account(const struct record *r, uint64_t account)
{
	if (r->kind == RECORD_OPERATOR)
		return action_concerns_account(r, account);
	if (record_is_permanent(r->kind))
		return r->key == account;
	return r->kind == RECORD_TRIM || (r->key == account && r->n) ||
	       (r->sender == account && !(r->flags & RECORD_HAS_SOURCE));
}

void audit_put_without_payload(struct buf *out, const struct record *r)
{
	uint8_t hash[SHA256_LEN];
	struct record bare = *r;

	record_content_hash(r, hash);
	bare.flags |= RECORD_REDACTED;
	bare.content_hash = hash;
	record_encode(out, &bare);
}
