/* Encodes and decodes the requests and responses of the audit service. */
#include "services/audit/audit.h"
#include "base/proto/msglog.h"
#include "log/segment/frame.h"

#include <string.h>

#define REQUEST_LEN 26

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

void audit_query(struct query *q, const struct audit_request *request)
{
	*q = (struct query){ .type = QUERY_AUDIT, .key_len = REQUEST_LEN };
	q->key[0] = (uint8_t)request->op;
	q->key[1] = request->level;
	put_u64(q->key + 2, request->from);
	put_u64(q->key + 10, request->size);
	put_u32(q->key + 18, request->count);
	put_u32(q->key + 22, request->max_bytes);
}

bool audit_request_decode(struct audit_request *request, const struct query *q)
{
	struct cursor in = cursor_of(q->key, q->key_len);

	request->op = cursor_u8(&in);
	request->level = cursor_u8(&in);
	request->from = cursor_u64(&in);
	request->size = cursor_u64(&in);
	request->count = cursor_u32(&in);
	request->max_bytes = cursor_u32(&in);
	return cursor_done(&in);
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

void audit_cmd_encode(struct buf *out, const struct audit_cmd *cmd)
{
	buf_u8(out, (uint8_t)cmd->op);
	buf_varint(out, cmd->value);
	buf_varint(out, cmd->signers_version);
	audit_put_note(out, cmd->checkpoint);
	audit_put_note(out, cmd->signers);
}

bool audit_cmd_decode(struct audit_cmd *cmd, const void *p, size_t n)
{
	struct cursor in = cursor_of(p, n);

	cmd->op = cursor_u8(&in);
	cmd->value = cursor_varint(&in);
	cmd->signers_version = cursor_varint(&in);
	cmd->checkpoint = get_note(&in);
	cmd->signers = get_note(&in);
	return cursor_done(&in);
}
