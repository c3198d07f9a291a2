/* Known-answer tests for the formats that depend on an account's device list: the state key,
 * profiles, a group's profile keys, and the signer of a group change. tests/interop/e2ee/ must
 * produce the same bytes and results. The random bytes of each ciphertext are part of it. */
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/proto/group_change.h"
#include "client/content/profile.h"
#include "client/e2ee/group/profile_key.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/state_key.h"
#include "tests/lib/golden.h"
#include "tests/lib/keychain.h"

#include <setjmp.h>
#include <stdarg.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define GOLDEN "tests/golden/e2ee/"
#define ACCOUNT 0x4f0c9a1be2d37715
#define GROUP 0x8f0c9a1be2d37715
#define COUNT(array) (sizeof array / sizeof *array)

static struct keychain account; /* Its list has epoch 2, and the devices 1 and 2. */
static struct rand rng;

static int setup(void **state)
{
	struct buf b = BUF_INIT;

	(void)state;
	rand_seeded(&rng, 2026);
	keychain_init(&account, ACCOUNT);
	for (uint32_t device = 1; device <= 2; device++) {
		keychain_add(&account, device);
		keychain_list(&account, &b);
	}
	buf_release(&b);
	return 0;
}

static json_t *hex_and_release(struct buf *b)
{
	json_t *j = golden_hex(b->data, b->len);

	buf_release(b);
	return j;
}

static json_t *list_json(const struct devlist *l)
{
	struct buf b = BUF_INIT;

	devlist_encode(&b, l);
	return hex_and_release(&b);
}

static json_t *seed_json(const struct sign_key *key)
{
	return golden_hex(key->secret, SIGN_SEED_LEN);
}

static const char *result_name(int rv)
{
	AN(rv == 0 || rv == ERR_CHECKSUM || rv == ERR_SIGNATURE || rv == ERR_FORMAT);
	return rv == 0		   ? "ok" :
	       rv == ERR_CHECKSUM  ? "mac" :
	       rv == ERR_SIGNATURE ? "signature" :
				     "malformed";
}

static void test_state_key_matches_golden(void **state)
{
	static struct own_keys own = { .primary = true };
	static struct session_manager m = { .cfg.rand = &rng, .own = &own };
	const struct devlist current = account.list;
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];

	(void)state;
	own.aik = account.aik;
	keychain_remove(&account, 2);
	keychain_add(&account, 3);
	keychain_list(&account, &b);
	buf_release(&b);
	state_key_distribute(&m, &current, &account.list);
	devlist_sign(&account.list, &account.aik);
	rand_seeded(&rng, 2026); /* A removal draws the new key first. */
	rand_fill(&rng, key, sizeof key);
	assert_true(golden_matches(GOLDEN "statekey.json",
				   json_pack("{so so so}", "aikSeed", seed_json(&account.aik),
					     "stateKey", golden_hex(key, sizeof key), "list",
					     list_json(&account.list))));
}

/* ---- Signed profiles and group changes --------------------------------------------------- */

enum variation {
	UNMODIFIED,
	INVALID_PROOF,
	OTHER_DEVICE_KEY,
	UNLISTED_DEVICE,
	UNSIGNED_LIST,
	OTHER_AIK,
	OLDER_LIST,
	OTHER_ACCOUNT,
	/* Only for profiles. */
	OTHER_PROFILE_KEY,
	UNKNOWN_FIELD,
	ONLY_VERSION,
	ZERO_VERSION,
	/* Only for group changes. */
	UNAPPROVED_TARGET,
	ZERO_EPOCH,
	ZERO_FINGERPRINT
};

struct signed_case {
	const char *what;
	enum variation variation;
	const char *result;
};

/* Device 2 signs, unless the variation changes that. */
static const struct sign_key *choose_signer(enum variation v, struct profile_signer *signer)
{
	const struct sign_key *aik = v == OTHER_AIK ? &account.devices[0].auth : &account.aik;
	struct devlist *l = &signer->list;

	*signer = (struct profile_signer){ account.list, v == UNLISTED_DEVICE ? 3 : 2 };
	memcpy(l->aik, aik->public, sizeof l->aik);
	if (v == INVALID_PROOF)
		l->devices[1].proof[0] ^= 1;
	if (v == OLDER_LIST) {
		l->epoch = 1;
		memset(l->previous, 0, sizeof l->previous);
	}
	devlist_sign(l, aik);
	if (v == UNSIGNED_LIST)
		l->signature[0] ^= 1;
	return &account.devices[v == OTHER_DEVICE_KEY ? 0 : 1].identity;
}

static struct user_profile choose_profile(enum variation v)
{
	struct user_profile p = { .version = v == ZERO_VERSION ? 0 : 1765000000 };

	if (v != ONLY_VERSION) {
		p.name = bytes_text("Zo\xc3\xab");
		p.picture = bytes_text("picture");
	}
	if (v == UNKNOWN_FIELD) {
		p.unknown = bytes_text("\x09\x61x"); /* 9: "x" */
		p.n_unknown = 1;
	}
	return p;
}

/* profile_decrypt() leaves the comparison with the known identity to its caller. */
static const char *read_profile(const uint8_t *key, uint64_t owner, struct bytes blob)
{
	const struct group_identity known = group_identity_of(&account.list);
	struct buf storage = BUF_INIT;
	struct profile_signer signer;
	struct user_profile p;
	int rv = profile_decrypt(key, owner, blob, &p, &signer, &storage);

	buf_release(&storage);
	if (rv == 0 &&
	    (!group_identity_owns(&known, &signer.list) || signer.list.epoch < known.list_epoch))
		return "identity";
	return result_name(rv);
}

static json_t *profile_case(const struct signed_case *c, const uint8_t key[PROFILE_KEY_LEN])
{
	static const uint8_t other_key[PROFILE_KEY_LEN];
	const uint8_t *read_key = c->variation == OTHER_PROFILE_KEY ? other_key : key;
	const uint64_t read_account = ACCOUNT + (c->variation == OTHER_ACCOUNT);
	const struct user_profile p = choose_profile(c->variation);
	struct buf map = BUF_INIT, blob = BUF_INIT;
	struct profile_signer signer;
	const struct sign_key *ik = choose_signer(c->variation, &signer);

	profile_encode(&p, &map);
	profile_encrypt(key, &p, &signer, ik, &rng, &blob);
	assert_string_equal(read_profile(read_key, read_account, buf_bytes(&blob)), c->result);
	return json_pack("{ss so so si so so so so ss}", "what", c->what, "profile",
			 hex_and_release(&map), "list", list_json(&signer.list), "device",
			 signer.device, "identitySeed", seed_json(ik), "encrypted",
			 hex_and_release(&blob), "readKey", golden_hex(read_key, PROFILE_KEY_LEN),
			 "readAccount", golden_id(read_account), "result", c->result);
}

static void test_profiles_match_golden(void **state)
{
	static const struct signed_case cases[] = {
		{ "a name and a picture", UNMODIFIED, "ok" },
		{ "only a version", ONLY_VERSION, "ok" },
		{ "an unknown field", UNKNOWN_FIELD, "ok" },
		{ "an invalid device proof", INVALID_PROOF, "ok" },
		{ "version 0", ZERO_VERSION, "malformed" },
		{ "the signature of another device", OTHER_DEVICE_KEY, "signature" },
		{ "a device that is not listed", UNLISTED_DEVICE, "signature" },
		{ "an invalid signature of the list", UNSIGNED_LIST, "signature" },
		{ "another identity key", OTHER_AIK, "identity" },
		{ "an older list", OLDER_LIST, "identity" },
		{ "read for another account", OTHER_ACCOUNT, "mac" },
		{ "read with another profile key", OTHER_PROFILE_KEY, "mac" },
	};
	const struct group_identity known = group_identity_of(&account.list);
	uint8_t state_key[PRIM_KEY] = { 1 }, key[PROFILE_KEY_LEN];
	struct buf identity = BUF_INIT;
	json_t *all = json_array();

	(void)state;
	profile_derive_key(key, state_key);
	for (size_t i = 0; i < COUNT(cases); i++)
		json_array_append_new(all, profile_case(&cases[i], key));
	group_identity_put(&identity, &known);
	assert_true(golden_matches(GOLDEN "profile.json",
				   json_pack("{so so so so so}", "account", golden_id(ACCOUNT),
					     "knownIdentity", hex_and_release(&identity),
					     "stateKey", golden_hex(state_key, sizeof state_key),
					     "key", golden_hex(key, sizeof key), "cases", all)));
}

static json_t *create_case(const struct signed_case *c)
{
	static struct groupchange g;
	struct profile_signer signer;
	const struct sign_key *ik = choose_signer(c->variation, &signer);
	const bool unapproved = c->variation == UNAPPROVED_TARGET;
	struct buf b = BUF_INIT;
	int rv;

	g = (struct groupchange){ .epoch = 1,
				  .action = GROUPCHANGE_CREATE,
				  .actor = ACCOUNT + (c->variation == OTHER_ACCOUNT),
				  .device = signer.device,
				  .previous = { 5 },
				  .n = 1,
				  .targets = { 7 },
				  .list = signer.list };
	g.group = group_derive_id(&account.list, g.previous);
	g.identities[0].fingerprint[0] = !unapproved && c->variation != ZERO_FINGERPRINT;
	g.identities[0].list_epoch = !unapproved && c->variation != ZERO_EPOCH;
	groupchange_sign(&g, ik, NULL);
	groupchange_encode(&b, &g);
	rv = groupchange_decode(&g, b.data, b.len, NULL);
	assert_string_equal(result_name(rv ? rv : groupchange_verify(&g, NULL)), c->result);
	return json_pack("{ss so ss}", "what", c->what, "bytes", hex_and_release(&b), "result",
			 c->result);
}

static void test_signers_of_a_new_group_match_golden(void **state)
{
	static const struct signed_case cases[] = {
		{ "a linked device", UNMODIFIED, "ok" },
		{ "an invalid device proof", INVALID_PROOF, "ok" },
		{ "an unapproved target", UNAPPROVED_TARGET, "ok" },
		{ "an identity without an epoch", ZERO_EPOCH, "malformed" },
		{ "an identity without a fingerprint", ZERO_FINGERPRINT, "malformed" },
		{ "the list of another account", OTHER_ACCOUNT, "malformed" },
		{ "the signature of another device", OTHER_DEVICE_KEY, "signature" },
		{ "a device that is not listed", UNLISTED_DEVICE, "signature" },
		{ "an invalid signature of the list", UNSIGNED_LIST, "signature" },
		{ "the group ID of another identity key", OTHER_AIK, "signature" },
	};
	json_t *all = json_array();

	(void)state;
	for (size_t i = 0; i < COUNT(cases); i++)
		json_array_append_new(all, create_case(&cases[i]));
	assert_true(golden_matches(GOLDEN "groupcreate.json", all));
}

/* ---- A group's profile keys -------------------------------------------------------------- */

static void test_profile_key_entries_match_golden(void **state)
{
	static const struct {
		const char *what;
		uint64_t group, account;
		uint8_t table_key[PRIM_KEY], flip;
	} cases[] = {
		{ "the entry as it was written", GROUP, ACCOUNT, { 3 }, 0 },
		{ "another group", GROUP + 1, ACCOUNT, { 3 }, 0 },
		{ "another account", GROUP, ACCOUNT + 1, { 3 }, 0 },
		{ "another table key", GROUP, ACCOUNT, { 4 }, 0 },
		{ "other random bytes", GROUP, ACCOUNT, { 3 }, 1 },
	};
	uint8_t key[GROUP_PROFILE_KEY_LEN] = { 1, [15] = 2 }, decrypted[GROUP_PROFILE_KEY_LEN];
	uint8_t entry[8 + GROUP_PROFILE_ENTRY_LEN];
	json_t *all = json_array();

	(void)state;
	group_profile_key_encrypt(entry + 8, cases[0].table_key, GROUP, ACCOUNT, key, &rng);
	for (size_t i = 0; i < COUNT(cases); i++) {
		bool ok;

		put_be64(entry, cases[i].account);
		entry[8] ^= cases[i].flip;
		ok = group_profile_key_decrypt(decrypted, cases[i].table_key, cases[i].group,
					       cases[i].account, entry + 8);
		assert_int_equal(ok && memcmp(decrypted, key, sizeof key) == 0, i == 0);
		json_array_append_new(all, json_pack("{ss so so so ss}", "what", cases[i].what,
						     "tableKey",
						     golden_hex(cases[i].table_key, PRIM_KEY),
						     "group", golden_id(cases[i].group), "entry",
						     golden_hex(entry, sizeof entry), "result",
						     ok ? "ok" : "mac"));
	}
	assert_true(golden_matches(GOLDEN "profilekey.json",
				   json_pack("{so so so}", "account", golden_id(ACCOUNT), "key",
					     golden_hex(key, sizeof key), "cases", all)));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_state_key_matches_golden, setup),
		cmocka_unit_test_setup(test_profiles_match_golden, setup),
		cmocka_unit_test_setup(test_signers_of_a_new_group_match_golden, setup),
		cmocka_unit_test_setup(test_profile_key_entries_match_golden, setup),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
