/* See group_signer.h. */
#include "tests/lib/group_signer.h"

struct sign_key group_signer_key(uint64_t number)
{
	uint8_t seed[SIGN_SEED_LEN];
	struct sign_key key;

	memset(seed, (uint8_t)number, sizeof seed);
	sign_key_from_seed(&key, seed);
	return key;
}

struct devlist group_signer_list(uint64_t account)
{
	static struct devlist cache[1024];
	struct devlist *l = &cache[account % (sizeof cache / sizeof *cache)];
	struct devlist_device *d = l->devices;
	struct sign_key key;

	if (l->account == account)
		return *l;
	key = group_signer_key(account);
	*l = (struct devlist){ .account = account, .epoch = 1, .n = 1 };
	*d = (struct devlist_device){ .device = 1, .flags = DEVLIST_PRIMARY, .suites = { 2 } };
	memcpy(l->aik, key.public, sizeof l->aik);
	memcpy(d->identity, key.public, sizeof d->identity);
	memcpy(d->auth, key.public, sizeof d->auth);
	devlist_prove(d->proof, account, l->aik, d->auth, &key);
	devlist_sign(l, &key);
	return *l;
}

uint64_t group_signer_id(uint64_t creator, uint64_t number)
{
	const struct devlist l = group_signer_list(creator);
	uint8_t nonce[SHA256_LEN] = { 0 };

	put_u64(nonce, number);
	return group_derive_id(&l, nonce);
}

void group_signer_sign(struct groupchange *c, const struct sign_key *invite)
{
	const struct sign_key key = group_signer_key(c->actor);

	for (uint32_t i = 0; groupchange_admits(c) && i < c->n; i++) {
		const struct devlist l = group_signer_list(c->targets[i]);

		c->identities[i] = group_identity_of(&l);
	}
	if (!groupchange_is_server_issued(c))
		c->list = group_signer_list(c->actor);
	groupchange_sign(c, groupchange_is_server_issued(c) ? NULL : &key, invite);
}
