/* Encodes and decodes the commands of the authentication service.
 *
 * A command is an operation byte followed by the fields of struct auth_cmd that the operation
 * uses, in this order (numbers are sizes in bytes): tag 16, id 16, identity 32, key 32,
 * refresh 32, proof 32, mask 8, n varint, m varint, and length-prefixed bytes.
 *
 * `tag` is the pseudonym of a phone number. `n` and `m` are numeric arguments whose meaning depends
 * on the operation (enum auth_op in auth.h). */
#include "services/account/auth.h"
#include "base/assert.h"
#include "base/cursor.h"

/* One bit per field of struct auth_cmd. */
enum {
	TAG = 1,
	ID = 2,
	IDENTITY = 4,
	KEY = 8,
	REFRESH = 16,
	PROOF = 32,
	N = 64,
	M = 128,
	BYTES = 256,
	MASK = 512,
};

static const uint16_t op_fields[AUTH_OPS] = {
	[AUTH_CODE] = TAG | ID | PROOF | N | M,
	[AUTH_CHECK] = TAG | ID | PROOF | N,
	[AUTH_CLAIM] = TAG | ID | MASK | N | M,
	[AUTH_RELEASE] = TAG | N,
	[AUTH_REGISTER] = TAG | IDENTITY | KEY | REFRESH | PROOF | N,
	[AUTH_LOCK] = ID | PROOF | N,
	[AUTH_REFRESH] = REFRESH | PROOF,
	[AUTH_LINK] = ID | KEY | REFRESH | N,
	[AUTH_LINK_REQUEST] = ID | BYTES,
	[AUTH_LINK_CLAIM] = ID | N,
	[AUTH_LINK_RESPOND] = ID | N | M | BYTES,
	[AUTH_CHANGE_NUMBER] = TAG | N | M,
	[AUTH_CHARGE_LOOKUPS] = N | M,
	[AUTH_SET_DISCOVERABLE] = TAG | N | M,
	[AUTH_SIGNED] = N | M,
};

#define BYTES_MAX                                                                  \
	(AUTH_LINK_RESPONSE_MAX > AUTH_LINK_REQUEST_MAX ? AUTH_LINK_RESPONSE_MAX : \
							  AUTH_LINK_REQUEST_MAX)

void auth_encode(struct buf *out, const struct auth_cmd *a)
{
	unsigned fields = op_fields[a->op];

	AN(fields);
	buf_u8(out, (uint8_t)a->op);
	if (fields & TAG)
		buf_put(out, a->tag, 16);
	if (fields & ID)
		buf_put(out, a->id, 16);
	if (fields & IDENTITY)
		buf_put(out, a->identity, 32);
	if (fields & KEY)
		buf_put(out, a->key, 32);
	if (fields & REFRESH)
		buf_put(out, a->refresh, 32);
	if (fields & PROOF)
		buf_put(out, a->proof, 32);
	if (fields & MASK)
		buf_put(out, a->mask, 8);
	if (fields & N)
		buf_varint(out, a->n);
	if (fields & M)
		buf_varint(out, a->m);
	if (fields & BYTES)
		buf_lv(out, a->bytes, a->bytes_len);
}

static void read_optional_field(struct cursor *c, bool present, uint8_t *to, size_t n)
{
	const uint8_t *p = present ? cursor_bytes(c, n) : NULL;

	if (p)
		memcpy(to, p, n);
}

bool auth_decode(struct auth_cmd *a, const uint8_t *data, size_t data_len)
{
	struct cursor in = cursor_of(data, data_len);
	unsigned fields;
	size_t len;

	memset(a, 0, sizeof *a);
	a->op = (enum auth_op)cursor_u8(&in);
	fields = (unsigned)a->op < AUTH_OPS ? op_fields[a->op] : 0;
	if (!fields)
		return false;
	read_optional_field(&in, fields & TAG, a->tag, 16);
	read_optional_field(&in, fields & ID, a->id, 16);
	read_optional_field(&in, fields & IDENTITY, a->identity, 32);
	read_optional_field(&in, fields & KEY, a->key, 32);
	read_optional_field(&in, fields & REFRESH, a->refresh, 32);
	read_optional_field(&in, fields & PROOF, a->proof, 32);
	read_optional_field(&in, fields & MASK, a->mask, 8);
	if (fields & N)
		a->n = cursor_varint(&in);
	if (fields & M)
		a->m = cursor_varint(&in);
	if (fields & BYTES) {
		a->bytes = cursor_lv(&in, BYTES_MAX, &len);
		a->bytes_len = (uint32_t)len;
	}
	return cursor_done(&in);
}

/* Returns true if the encoded command adds data, and must be rejected when disks are nearly
 * full. */
bool auth_needs_space(const uint8_t *data, size_t len)
{
	switch (len ? (enum auth_op)data[0] : AUTH_OPS) {
	case AUTH_CODE:
	case AUTH_CLAIM:
	case AUTH_REGISTER:
	case AUTH_LINK:
	case AUTH_LINK_REQUEST:
		return true;
	default:
		return false;
	}
}

/* Returns the value of cmd.account that routes a link request to its shard. It must not be 0. */
uint64_t auth_link_shard_key(const uint8_t id[16])
{
	uint64_t key = get_u64(id);

	return key ? key : 1;
}

/* Returns the value of cmd.account that routes a phone number to its shard. Only the leading bits
 * of the tag count, so that each bucket of the discovery directory lies in one shard. */
uint64_t auth_number_shard_key(const uint8_t *tag)
{
	return 1 + (tag[0] >> (8 - AUTH_PREFIX_BITS_MIN));
}
