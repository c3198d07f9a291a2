/* Formats and parses the invitation and the code that link a new device. See link_text.h. */
#include "client/account/link_text.h"
#include "base/codec/base64.h"
#include "base/proto/group_change.h"

#include <stdio.h>
#include <string.h>

#define PROOF_SEPARATOR "&p="

/* Decodes the first line of `text` into exactly n bytes. */
static bool decode_line(const char *text, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool valid = base64url_get(&b, text, strcspn(text, "\r\n")) && b.len == n;

	if (valid)
		memcpy(out, b.data, n);
	buf_release(&b);
	return valid;
}

void link_invitation_format(struct buf *out, const struct link_invitation *invitation)
{
	uint8_t bytes[8 + PRIM_KEY];

	put_be64(bytes, invitation->account);
	memcpy(bytes + 8, invitation->aik, PRIM_KEY);
	base64url_put(out, bytes, sizeof bytes);
	buf_u8(out, 0);
}

bool link_invitation_parse(struct link_invitation *invitation, const char *text)
{
	uint8_t bytes[8 + PRIM_KEY];

	if (!decode_line(text, bytes, sizeof bytes))
		return false;
	invitation->account = get_be64(bytes);
	memcpy(invitation->aik, bytes + 8, PRIM_KEY);
	return invitation->account && !is_group_id(invitation->account);
}

void link_code_format(struct buf *out, const struct link_code *code)
{
	char qr[LINKING_QR + 1];

	linking_qr_format(qr, &code->qr);
	buf_printf(out, "%s" PROOF_SEPARATOR, qr);
	base64url_put(out, code->proof, sizeof code->proof);
	buf_u8(out, 0);
}

bool link_code_parse(struct link_code *code, const char *text)
{
	const char *p = strstr(text, PROOF_SEPARATOR);

	return p && linking_qr_parse(&code->qr, text, (size_t)(p - text)) == 0 &&
	       decode_line(p + strlen(PROOF_SEPARATOR), code->proof, sizeof code->proof);
}

void link_format_path(char out[LINK_PATH_SIZE], const uint8_t id[LINKING_ID], const char *query)
{
	struct buf b = BUF_INIT;

	base64url_put(&b, id, LINKING_ID);
	snprintf(out, LINK_PATH_SIZE, "/v1/devices/link/%.*s%s", (int)b.len, (const char *)b.data,
		 query);
	buf_release(&b);
}
