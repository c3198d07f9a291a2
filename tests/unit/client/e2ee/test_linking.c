/* Tests the messages of device linking against a server that relays them, and against an onlooker
 * that has seen the code. */
#include "base/assert.h"
#include "base/codec/hex.h"
#include "tests/lib/hex.h"
#include "tests/lib/link_exchange.h"

#include <jansson.h>
#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static const uint8_t attacker_secret[PRIM_KEY] = { 66 };
static struct link_exchange x, other;
static struct linking_grant received;
static struct buf message;
static struct rand rng;

static int setup(void **state)
{
	(void)state;
	rand_seeded(&rng, 4);
	link_exchange_init(&x, &rng);
	link_exchange_init(&other, &rng);
	return 0;
}

static int offer(const struct linking_channel *from)
{
	buf_clear(&message);
	linking_put_offer(from, &rng, &message);
	return linking_receive_offer(&x.device, x.seed, buf_bytes(&message));
}

static int accept_offer(const struct sign_key *ik)
{
	uint8_t proof[SIGN_LEN];

	buf_clear(&message);
	linking_put_acceptance(&x.device, ik, &rng, &message);
	return linking_receive_acceptance(&x.primary, buf_bytes(&message), proof);
}

static int grant(const struct linking_channel *from, const struct linking_grant *g,
		 const struct sign_key *aik)
{
	buf_clear(&message);
	linking_put_grant(from, g, aik, &rng, &message);
	return linking_receive_grant(&x.device, buf_bytes(&message), &received);
}

static bool digits_match(void)
{
	char a[LINKING_DIGITS + 1], b[LINKING_DIGITS + 1];

	linking_digits(&x.device, a);
	linking_digits(&x.primary, b);
	return strcmp(a, b) == 0;
}

/* RFC 9180, appendix A.7.2. */
static void hpke_matches_the_published_vectors(void **state)
{
	static const char *const exported[] = {
		"be6c76955334376aa23e936be013ba8bbae90ae74ed995c1c6157e6f08dd5316",
		"1721ed2aa852f84d44ad020c2e2be4e2e6375098bf48775a533505fd56a3f416",
		"7c9d79876a288507b81a5a52365a7d39cc0fa3f07e34172984f96fec07c44cba",
	};
	const struct bytes contexts[] = { bytes_text(""), bytes_of("", 1),
					  bytes_text("TestContext") };
	uint8_t shared_secret[PRIM_KEY], psk[PRIM_KEY], value[PRIM_KEY];
	char text[2 * PRIM_KEY + 1];
	struct hpke_context c;

	(void)state;
	AN(hex_decode(shared_secret, PRIM_KEY,
		      "024573db58c887decb4c57b6ed39f2c9a09c85600a8a0ecb11cac24c6aaec195"));
	AN(hex_decode(psk, PRIM_KEY,
		      "0247fd33b913760fa1fa51e1892d9f307fbe65eb171e8132c2af18555a738b82"));
	hpke_key_schedule(&c, 0x20, shared_secret, bytes_text("Ode on a Grecian Urn"), psk,
			  bytes_text("Ennyn Durin aran Moria"));
	for (unsigned i = 0; i < 3; i++) {
		hpke_export(&c, contexts[i], value);
		hex_encode(text, value, sizeof value);
		assert_string_equal(text, exported[i]);
	}
}

static void check_xwing_vector(json_t *vector)
{
	uint8_t seed[LINKING_KEM_SEED], eseed[64], pk[LINKING_KEM_PK], sk[LINKING_KEM_SEED];
	uint8_t ct[LINKING_KEM_CT], hash[SHA256_LEN], sent[PRIM_KEY], decapsulated[PRIM_KEY];

	hex_read(seed, sizeof seed, json_string_value(json_object_get(vector, "seed")));
	hex_read(eseed, sizeof eseed, json_string_value(json_object_get(vector, "eseed")));
	AZ(crypto_kem_xwing_seed_keypair(pk, sk, seed));
	AZ(crypto_kem_xwing_enc_deterministic(ct, sent, pk, eseed));
	AZ(crypto_kem_xwing_dec(decapsulated, ct, seed));
	sha256(ct, sizeof ct, hash);
	assert_true(hex_equals(hash, sizeof hash,
			       json_string_value(json_object_get(vector, "ctHash"))));
	assert_true(
		hex_equals(sent, sizeof sent, json_string_value(json_object_get(vector, "ss"))));
	assert_memory_equal(decapsulated, sent, sizeof sent);
}

static void xwing_matches_the_published_vectors(void **state)
{
	json_t *file = json_load_file("tests/golden/e2ee/xwing.json", 0, NULL);
	json_t *vectors = json_object_get(file, "vectors");

	(void)state;
	assert_int_equal(json_array_size(vectors), 3);
	for (size_t i = 0; i < 3; i++)
		check_xwing_vector(json_array_get(vectors, i));
	json_decref(file);
}

static void code_round_trips_and_a_truncated_one_links_nothing(void **state)
{
	struct buf text = BUF_INIT;

	(void)state;
	linking_code_format(&text, &x.device.code);
	for (size_t n = 0; n < text.len; n++) {
		bool links = !linking_code_parse(&x.primary.code, bytes_of(text.data, n)) &&
			     !linking_connect(&x.primary, attacker_secret) && !offer(&x.primary);

		assert_int_equal(links, n == text.len - 1);
	}
	text.data[strlen("quipu:link?v=")] = '2';
	assert_int_equal(linking_code_parse(&x.primary.code, buf_bytes(&text)), ERR_VERSION);
	buf_release(&text);
}

static void devices_agree_on_the_account_and_the_grant(void **state)
{
	(void)state;
	assert_int_equal(offer(&x.primary), 0);
	assert_true(digits_match());
	assert_string_equal(x.device.offer.name, x.primary.offer.name);
	assert_int_equal(accept_offer(&x.ik), 0);
	assert_int_equal(grant(&x.primary, &x.grant, &x.aik), 0);
	assert_memory_equal(received.list.hash, x.grant.list.hash, SHA256_LEN);
	assert_memory_equal(received.wrapping_key, x.grant.wrapping_key, PRIM_KEY);
	assert_int_equal(received.key_log_len, x.grant.key_log_len);
	assert_memory_equal(received.key_log, x.grant.key_log, received.key_log_len);
}

static void server_cannot_forge_an_offer_or_a_grant_from_public_values(void **state)
{
	struct linking_channel server = x.primary;

	(void)state;
	memset(server.code.secret, 0, sizeof server.code.secret);
	AZ(linking_connect(&server, attacker_secret));
	assert_int_equal(offer(&server), ERR_CHECKSUM);
	AZ(offer(&x.primary));
	assert_int_equal(grant(&server, &x.grant, &other.aik), ERR_CHECKSUM);
}

static void server_cannot_substitute_any_key(void **state)
{
	struct linking_request *r = &x.primary.request;
	uint8_t *const keys[] = { r->kem, r->ik, r->auth };

	(void)state;
	for (unsigned i = 0; i < 3; i++) {
		*keys[i] ^= 1;
		assert_int_equal(linking_connect(&x.primary, attacker_secret), ERR_CHECKSUM);
		*keys[i] ^= 1;
	}
}

static void server_cannot_reflect_or_truncate_a_message(void **state)
{
	(void)state;
	AZ(offer(&x.primary) || accept_offer(&x.ik));
	assert_int_equal(linking_receive_grant(&x.device, buf_bytes(&message), &received),
			 ERR_CHECKSUM);
	AZ(grant(&x.primary, &x.grant, &x.aik));
	while (message.len--)
		assert_int_not_equal(
			linking_receive_grant(&x.device, buf_bytes(&message), &received), 0);
}

static void onlooker_causes_other_digits_and_cannot_grant_the_account(void **state)
{
	struct linking_channel onlooker = x.primary;

	(void)state;
	AZ(linking_connect(&onlooker, attacker_secret));
	assert_int_equal(offer(&onlooker), 0);
	assert_false(digits_match());
	assert_int_equal(accept_offer(&x.ik), ERR_CHECKSUM);
	assert_int_equal(grant(&onlooker, &x.grant, &other.aik), ERR_SIGNATURE);
}

static void proof_and_list_must_match_the_exchange(void **state)
{
	struct devlist *l = &other.grant.list;

	(void)state;
	AZ(offer(&x.primary));
	assert_int_equal(accept_offer(&other.ik), ERR_SIGNATURE);

	l->devices[1] = x.grant.list.devices[1];
	devlist_prove(l->devices[1].proof, l->account, l->aik, l->devices[1].auth, &x.ik);
	devlist_sign(l, &other.aik);
	assert_int_equal(grant(&x.primary, &other.grant, &x.aik), ERR_SIGNATURE);

	x.grant.list.n = 1;
	devlist_sign(&x.grant.list, &x.aik);
	assert_int_equal(grant(&x.primary, &x.grant, &x.aik), ERR_SIGNATURE);
}

#define T(name) cmocka_unit_test_setup(name, setup)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(hpke_matches_the_published_vectors),
		T(xwing_matches_the_published_vectors),
		T(code_round_trips_and_a_truncated_one_links_nothing),
		T(devices_agree_on_the_account_and_the_grant),
		T(server_cannot_forge_an_offer_or_a_grant_from_public_values),
		T(server_cannot_substitute_any_key),
		T(server_cannot_reflect_or_truncate_a_message),
		T(onlooker_causes_other_digits_and_cannot_grant_the_account),
		T(proof_and_list_must_match_the_exchange),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
