/* Reads the limits of deleted conversations. See deletions.h. */
#include "base/minmax.h"
#include "client/content/crdt.h"
#include "client/timeline/model/deletions.h"

struct bytes deletion_key(uint8_t key[9], uint64_t conversation, enum deletion_limit limit)
{
	put_be64(key, conversation);
	key[8] = (uint8_t)limit;
	return bytes_of(key, 9);
}

uint64_t deletion_limit(struct quipu *q, uint64_t conversation, enum deletion_limit limit)
{
	uint8_t key[9];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_DELETED,
						   deletion_key(key, conversation, limit));

	return entry ? entry->number : 0;
}

uint64_t deletion_highest_lamport(struct quipu *q, uint64_t conversation)
{
	return min_u64(LAMPORT_MAX, max_u64(deletion_limit(q, conversation, LIMIT_INCOMING),
					    deletion_limit(q, conversation, LIMIT_OUTGOING)));
}
