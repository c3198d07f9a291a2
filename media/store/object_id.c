/* Generates, formats and parses the IDs of media objects. */
#include "base/bytes.h"
#include "base/cluster/slot.h"
#include "base/codec/hex.h"
#include "media/store/object_id.h"

uint64_t media_routing_key(const uint8_t id[MEDIA_ID])
{
	return get_u64(id);
}

bool media_id_matches_slot(const uint8_t id[MEDIA_ID], uint64_t account)
{
	uint64_t routing_key = media_routing_key(id);

	return routing_key && slot_of_key(routing_key) == slot_of_key(account);
}

/* Increments the ID until it hashes to the account's slot, and clears its public bit. This
 * takes 16,384 hashes on average, about 0.1 ms. */
static void move_to_slot(uint8_t id[MEDIA_ID], uint64_t account)
{
	uint64_t routing_key;

	for (routing_key = get_u64(id); !media_id_matches_slot(id, account); routing_key++)
		put_u64(id, routing_key);
	id[MEDIA_ID - 1] &= 0xfe;
}

void media_id_generate(uint8_t id[MEDIA_ID], uint64_t account, struct rand *r)
{
	rand_fill(r, id, MEDIA_ID);
	move_to_slot(id, account);
}

void media_id_derive(uint8_t id[MEDIA_ID], uint64_t account, const char *key,
		     const uint8_t digest[SHA256_LEN])
{
	uint8_t owner[8], hash[SHA256_LEN];
	const struct hash_part parts[] = { { owner, 8 },
					   { digest, SHA256_LEN },
					   { key, strlen(key) } };

	put_u64(owner, account);
	sha256_parts(parts, 3, hash);
	memcpy(id, hash, MEDIA_ID);
	move_to_slot(id, account);
}

void media_id_conceal(uint8_t id[MEDIA_ID], const uint8_t secret[16])
{
	const struct hash_part parts[] = { { secret, 16 }, { id, MEDIA_ID } };
	uint8_t hash[SHA256_LEN];

	sha256_parts(parts, 2, hash);
	memcpy(id + 8, hash, MEDIA_ID - 8);
	id[MEDIA_ID - 1] &= 0xfe;
}

void media_id_set_public(uint8_t id[MEDIA_ID])
{
	id[MEDIA_ID - 1] |= 1;
}

bool media_id_is_public(const uint8_t id[MEDIA_ID])
{
	return id[MEDIA_ID - 1] & 1;
}

void media_id_format(char name[2 * MEDIA_ID + 1], const uint8_t id[MEDIA_ID])
{
	hex_encode(name, id, MEDIA_ID);
}

bool media_id_parse(uint8_t id[MEDIA_ID], const char *name)
{
	return hex_decode(id, MEDIA_ID, name);
}
