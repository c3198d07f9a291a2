/* The names, home shards and leases of consumer groups. */
#include "services/audit/consumer_offsets.h"
#include "base/cluster/slot.h"
#include "base/crypto/hash.h"

#include <string.h>

static bool copy_name(char *out, size_t max, const void *name, size_t len)
{
	const uint8_t *p = name;
	size_t i;

	if (len > max)
		return false;
	for (i = 0; i < len; i++) {
		if (p[i] < ' ' || p[i] > '~')
			return false;
		out[i] = (char)p[i];
	}
	out[len] = 0;
	return true;
}

bool consumer_id_set(struct consumer_id *id, const char *auditor, const void *name, size_t name_len)
{
	memset(id, 0, sizeof *id);
	return name_len && copy_name(id->auditor, CONSUMER_AUDITOR_MAX, auditor, strlen(auditor)) &&
	       copy_name(id->name, CONSUMER_NAME_MAX, name, name_len);
}

static uint64_t consumer_home_key(const struct consumer_id *id)
{
	return xxh3(id->name, strlen(id->name)) | 1;
}

uint32_t consumer_home_shard(const struct consumer_id *id, uint32_t initial_shards)
{
	return slot_initial_shard(slot_of_key(consumer_home_key(id)), initial_shards);
}

bool consumer_lease_valid(uint64_t since_ms, uint64_t now_ms)
{
	/* A start that is far in the future was stored while a clock was wrong. */
	return since_ms && since_ms + CONSUMER_LEASE_MS > now_ms &&
	       since_ms < now_ms + CONSUMER_LEASE_MS;
}
