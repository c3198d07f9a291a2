/* Generates and serializes a device's long-term keys, and negotiates the cipher suite. */
#include "base/cursor.h"
#include "client/e2ee/pairwise/identity.h"

enum { VERSION = 1, ENCODED_LEN = 1 + 8 + 4 + 1 + 2 * PRIM_KEY };

static void keys_from_seeds(struct device_identity *id, const uint8_t *ik_seed,
			    const uint8_t *auth_seed)
{
	sign_key_from_seed(&id->ik, ik_seed);
	sign_key_from_seed(&id->auth, auth_seed);
	prim_dh_from_sign_sk(id->dh_sk, id->ik.secret);
}

void identity_generate(struct device_identity *id, unsigned suites, struct rand *rand)
{
	uint8_t seeds[2][PRIM_KEY];

	memset(id, 0, sizeof *id);
	id->suites = suites & SUITES_ALL;
	rand_fill(rand, seeds[0], PRIM_KEY);
	rand_fill(rand, seeds[1], PRIM_KEY);
	keys_from_seeds(id, seeds[0], seeds[1]);
	prim_wipe(seeds, sizeof seeds);
}

void identity_release(struct device_identity *id)
{
	prim_wipe(id, sizeof *id);
}

void identity_encode(const struct device_identity *id, struct buf *out)
{
	buf_reserve(out, ENCODED_LEN);
	buf_u8(out, VERSION);
	buf_u64(out, id->account);
	buf_u32(out, id->device);
	buf_u8(out, (uint8_t)id->suites);
	buf_put(out, id->ik.secret, SIGN_SEED_LEN); /* a private key starts with its seed */
	buf_put(out, id->auth.secret, SIGN_SEED_LEN);
}

int identity_decode(struct device_identity *id, const void *in, size_t len, struct err *e)
{
	struct cursor c = cursor_of(in, len);
	uint8_t version = cursor_u8(&c);
	const uint8_t *seeds;

	memset(id, 0, sizeof *id);
	if (!c.bad && version != VERSION)
		return err_set(e, ERR_VERSION,
			       "cannot load device identity: unsupported version %u", version);
	id->account = cursor_u64(&c);
	id->device = cursor_u32(&c);
	id->suites = cursor_u8(&c);
	seeds = cursor_bytes(&c, 2 * PRIM_KEY);
	if (!cursor_done(&c) || !seeds || id->suites & ~SUITES_ALL)
		return err_set(e, ERR_FORMAT, "cannot load device identity: the data is corrupt");
	keys_from_seeds(id, seeds, seeds + PRIM_KEY);
	return 0;
}

void remote_device_from_list(struct remote_device *p, uint64_t account,
			     const struct devlist_device *d)
{
	unsigned i;

	memset(p, 0, sizeof *p);
	p->account = account;
	p->device = d->device;
	memcpy(p->ik, d->identity, PRIM_KEY);
	for (i = 0; i < DEVLIST_SUITES_MAX && d->suites[i]; i++)
		if (d->suites[i] <= SUITE_HYBRID) /* ignore unknown suites */
			p->suites |= 1u << d->suites[i];
}

enum suite suite_negotiate(unsigned local, unsigned remote)
{
	unsigned common = local & remote;

	return common & 1u << SUITE_HYBRID  ? SUITE_HYBRID :
	       common & 1u << SUITE_CLASSIC ? SUITE_CLASSIC :
					      0;
}
