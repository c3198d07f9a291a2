#include "services/account/quota.h"
#include "base/cursor.h"

const char *send_limit_name(uint32_t limit)
{
	switch (limit) {
	case SEND_LIMIT_REQUEST:
		return "strangers";
	case SEND_LIMIT_QUIET:
		return "strangers-quiet";
	case SEND_LIMIT_POOL:
		return "strangers-mailbox";
	default:
		return "sends";
	}
}

void quota_config_encode(struct buf *out, const struct quota_config *config)
{
	buf_varint(out, config->sends.burst);
	buf_varint(out, config->sends.interval_ms);
	buf_varint(out, config->non_contact.burst);
	buf_varint(out, config->non_contact.interval_ms);
	buf_varint(out, config->storage_bytes);
}

static struct quota_rate decode_rate(struct cursor *in)
{
	uint64_t burst = cursor_varint(in);
	uint64_t interval_ms = cursor_varint(in);

	in->bad |= burst > QUOTA_BURST_MAX || interval_ms > QUOTA_INTERVAL_MAX_MS;
	return (struct quota_rate){ (uint32_t)burst, (uint32_t)interval_ms };
}

void quota_config_decode(struct quota_config *config, struct cursor *in)
{
	config->sends = decode_rate(in);
	config->non_contact = decode_rate(in);
	config->storage_bytes = cursor_varint(in);
	in->bad |= config->storage_bytes > QUOTA_STORAGE_MAX;
}
