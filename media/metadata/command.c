/* Encodes and decodes the commands of the media service. */
#include "base/bytes.h"
#include "base/cursor.h"
#include "media/metadata/command.h"

void media_encode(struct buf *out, const struct media_cmd *cmd)
{
	buf_u8(out, (uint8_t)cmd->op);
	buf_varint(out, cmd->epoch);
	buf_varint(out, cmd->objects);
	buf_varint(out, cmd->size);
	buf_varint(out, cmd->ttl_s);
	buf_varint(out, cmd->quota);
	buf_lv(out, cmd->digest, cmd->digest ? SHA256_LEN : 0);
	buf_lv(out, cmd->ids, (size_t)cmd->n * MEDIA_ID);
	if (cmd->op == MEDIA_STUCK)
		buf_lv(out, cmd->reason, cmd->reason_len);
}

bool media_decode(struct media_cmd *cmd, const uint8_t *p, size_t n)
{
	struct cursor in = cursor_of(p, n);
	uint64_t epoch, objects;
	size_t digest, ids, reason_len = 0;

	memset(cmd, 0, sizeof *cmd);
	cmd->op = (enum media_op)cursor_u8(&in);
	epoch = cursor_varint(&in);
	objects = cursor_varint(&in);
	cmd->size = cursor_varint(&in);
	cmd->ttl_s = cursor_varint(&in);
	cmd->quota = cursor_varint(&in);
	cmd->digest = cursor_lv(&in, SHA256_LEN, &digest);
	cmd->ids = cursor_lv(&in, MEDIA_IDS_MAX * MEDIA_ID, &ids);
	if (cmd->op == MEDIA_STUCK)
		cmd->reason = (const char *)cursor_lv(&in, MEDIA_REASON_MAX, &reason_len);
	if (!digest)
		cmd->digest = NULL;
	cmd->epoch = (uint32_t)epoch;
	cmd->objects = (uint32_t)objects;
	cmd->n = (uint32_t)(ids / MEDIA_ID);
	cmd->reason_len = (uint32_t)reason_len;
	return cursor_done(&in) && cmd->op >= MEDIA_CREATE && cmd->op < MEDIA_OPS &&
	       epoch <= UINT32_MAX && objects <= UINT32_MAX && cmd->n && !(ids % MEDIA_ID) &&
	       digest == (cmd->op == MEDIA_CREATE ? SHA256_LEN : 0) &&
	       (cmd->n == 1 || (cmd->op >= MEDIA_SWEEP && cmd->op != MEDIA_STUCK)) &&
	       cmd->size <= MEDIA_SIZE_MAX && cmd->ttl_s <= MEDIA_TTL_MAX_S;
}

bool media_cmd_needs_space(const uint8_t *p, size_t n)
{
	return n && p[0] == MEDIA_CREATE;
}
