/* Fuzzes the group commands that gateways and the fan-out propose. The first byte selects whether
 * the command is addressed to a group or to an account. An accepted command must re-encode to the
 * same bytes, and chat_copy_cost() must count records only for valid copies and notices. */
#include "base/assert.h"
#include "services/chat/group.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Decodes `c` and encodes it again into `reencoded`. Returns false if `c` is malformed. */
static bool reencode(const struct cmd *c, struct cmd *reencoded, struct buf *out)
{
	struct chat_change change;
	struct chat_copy copy;
	struct cmd_send send;
	uint32_t gepoch;
	uint64_t offset;

	switch (chat_op(c)) {
	case CHAT_SEND:
		if (!chat_send_get(&send, &gepoch, c))
			return false;
		chat_send_cmd(reencoded, &send, gepoch, out);
		return true;
	case CHAT_CHANGE:
		if (!chat_change_get(&change, c))
			return false;
		chat_change_cmd(reencoded, c->account, c->device, &change, out);
		return true;
	case CHAT_COPY:
	case CHAT_ACCOUNT_NOTICE:
		if (!chat_copy_get(&copy, c))
			return false;
		if (chat_op(c) == CHAT_COPY)
			chat_copy_cmd(reencoded, c->account, &copy, out);
		else
			chat_notice_cmd(reencoded, c->account, &copy, out);
		return true;
	case CHAT_FANOUT_OFFSET:
		if (!chat_fanout_offset_get(&offset, c))
			return false;
		chat_fanout_offset_cmd(reencoded, offset, out);
		return true;
	}
	return false;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cmd c = { .type = CMD_GROUP, .device = 1 }, reencoded;
	struct buf out = BUF_INIT;
	unsigned records;
	uint32_t bytes;

	if (size < 1)
		return 0;
	c.account = data[0] & 1 ? CHAT_GROUP_BIT | 5 : 5;
	c.bytes = data + 1;
	c.bytes_len = (uint32_t)(size - 1);
	chat_copy_cost(&c, &records, &bytes);
	if (reencode(&c, &reencoded, &out)) {
		AN(reencoded.bytes_len == c.bytes_len);
		AZ(memcmp(reencoded.bytes, c.bytes, c.bytes_len));
		AN(!records == (chat_op(&c) != CHAT_COPY && chat_op(&c) != CHAT_ACCOUNT_NOTICE));
	} else {
		AZ(records);
	}
	chat_headers_group(c.bytes, c.bytes_len);
	buf_release(&out);
	return 0;
}
