#include "media/command.h"
#include "base/bytes.h"
#include "base/codec/hex.h"
#include "base/cursor.h"
#include "base/slot.h"

void media_encode(struct buf *out, const struct media_cmd *x)
{
	buf_u8(out, (uint8_t)x->op);
	buf_varint(out, x->epoch);
	buf_varint(out, x->objects);
	buf_varint(out, x->size);
	buf_varint(out, x->ttl_s);
	buf_varint(out, x->quota);
	buf_lv(out, x->digest, x->digest ? SHA256_LEN : 0);
	buf_lv(out, x->ids, (size_t)x->n * MEDIA_ID);
	if (x->op == MEDIA_STUCK)
		buf_lv(out, x->why, x->why_len);
}

bool media_decode(struct media_cmd *x, const uint8_t *p, size_t n)
{
	struct cursor in = cursor_of(p, n);
	uint64_t epoch, objects;
	size_t digest, ids, why = 0;

	memset(x, 0, sizeof *x);
	x->op = (enum media_op)cursor_u8(&in);
	epoch = cursor_varint(&in);
	objects = cursor_varint(&in);
	x->size = cursor_varint(&in);
	x->ttl_s = cursor_varint(&in);
	x->quota = cursor_varint(&in);
	x->digest = cursor_lv(&in, SHA256_LEN, &digest);
	x->ids = cursor_lv(&in, MEDIA_IDS_MAX * MEDIA_ID, &ids);
	if (x->op == MEDIA_STUCK)
		x->why = (const char *)cursor_lv(&in, MEDIA_WHY_MAX, &why);
	if (!digest)
		x->digest = NULL;
	x->epoch = (uint32_t)epoch;
	x->objects = (uint32_t)objects;
	x->n = (uint32_t)(ids / MEDIA_ID);
	x->why_len = (uint32_t)why;
	return cursor_done(&in) && x->op >= MEDIA_CREATE && x->op < MEDIA_OPS &&
	       epoch <= UINT32_MAX && objects <= UINT32_MAX && x->n && !(ids % MEDIA_ID) &&
	       digest == (x->op == MEDIA_CREATE ? SHA256_LEN : 0) &&
	       (x->n == 1 || (x->op >= MEDIA_SWEEP && x->op != MEDIA_STUCK)) &&
	       x->size <= MEDIA_SIZE_MAX && x->ttl_s <= MEDIA_TTL_MAX_S;
}

bool media_adds(const uint8_t *p, size_t n)
{
	return n && p[0] == MEDIA_CREATE;
}

/* ---- ids ---------------------------------------------------------------------------- */

uint64_t media_home(const uint8_t id[MEDIA_ID])
{
	return get_u64(id);
}

bool media_fits(const uint8_t id[MEDIA_ID], uint64_t account)
{
	uint64_t home = media_home(id);

	return home && slot_of_key(home) == slot_of_key(account);
}

/* The next one in the slot of the account's.  Some 16,384 tries of a few nanoseconds:
 * 0.1 ms for an upload. */
static void settle(uint8_t id[MEDIA_ID], uint64_t account)
{
	uint64_t home;

	for (home = get_u64(id); !media_fits(id, account); home++)
		put_u64(id, home);
	id[MEDIA_ID - 1] &= 0xfe;
}

void media_draw(uint8_t id[MEDIA_ID], uint64_t account, struct rand *r)
{
	rand_fill(r, id, MEDIA_ID);
	settle(id, account);
}

void media_draw_by(uint8_t id[MEDIA_ID], uint64_t account, const char *key,
		   const uint8_t digest[SHA256_LEN])
{
	uint8_t owner[8], hash[SHA256_LEN];
	const struct hash_part parts[] = { { owner, 8 },
					   { digest, SHA256_LEN },
					   { key, strlen(key) } };

	put_u64(owner, account);
	sha256_parts(parts, 3, hash);
	memcpy(id, hash, MEDIA_ID);
	settle(id, account);
}

void media_show(uint8_t id[MEDIA_ID])
{
	id[MEDIA_ID - 1] |= 1;
}

bool media_is_shown(const uint8_t id[MEDIA_ID])
{
	return id[MEDIA_ID - 1] & 1;
}

void media_name(char name[2 * MEDIA_ID + 1], const uint8_t id[MEDIA_ID])
{
	hex_encode(name, id, MEDIA_ID);
}

bool media_id(uint8_t id[MEDIA_ID], const char *name)
{
	return hex_decode(id, MEDIA_ID, name);
}
