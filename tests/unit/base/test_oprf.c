/* Tests the VOPRF against the vectors of RFC 9497, appendix A.1.2, and with invalid input. */
#include "base/crypto/oprf.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#define BLIND "64d37aed22a27f5191de1c1d69fadb899d8862b58eb4220029e036ec4c1f6706"

#define BLIND_2 "222a5e897cf59db8145db8d16e597e8facb80ae7d4e26d9881aa6f61d645fc0e"
#define INPUT_2 "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a"
#define OUTPUT_1                                                           \
	"b58cfbe118e0cb94d79b5fd6a6dafb98764dff49c14e1770b566e42402da1a7d" \
	"a4d8527693914139caee5bd03903af43a491351d23b430948dd50cde10d32b3c"
#define OUTPUT_2                                                           \
	"8a9a2f3c7f085b65933594309041fc1898d42d0858e59f90814ae90571a6df60" \
	"356f4610bf816f27afdd84f47719e480906d27ecd994985890e5f539e7ea74b6"

struct item {
	const char *input, *blind, *blinded, *evaluated, *output;
};

static const struct item items[] = {
	{ "00", BLIND, "863f330cc1a1259ed5a5998a23acfd37fb4351a793a5b3c090b642ddc439b945",
	  "aa8fa048764d5623868679402ff6108d2521884fa138cd7f9c7669a9a014267e", OUTPUT_1 },
	{ INPUT_2, BLIND_2, "90a0145ea9da29254c3a56be4fe185465ebb3bf2a1801f7124bbbadac751e654",
	  "cc5ac221950a49ceaa73c8db41b82c20372a4c8d63e5dded2db920b7eee36a2a", OUTPUT_2 },
	{ INPUT_2, BLIND, "cc0b2a350101881d8a4cba4c80241d74fb7dcbfde4a61fde2f91443c2bf9ef0c",
	  "60a59a57208d48aca71e9e850d22674b611f752bed48b36f7a91b372bd7ad468", OUTPUT_2 },
};

static const struct vector {
	const struct item *items;
	size_t n;
	const char *nonce, *proof;
} vectors[] = {
	{ items, 1, BLIND_2,
	  "ddef93772692e535d1a53903db24367355cc2cc78de93b3be5a8ffcc6985dd06"
	  "6d4346421d17bf5117a2a1ff0fcb2a759f58a539dfbe857a40bce4cf49ec600d" },
	{ items + 2, 1, BLIND_2,
	  "401a0da6264f8cf45bb2f5264bc31e109155600babb3cd4e5af7d181a2c9dc0a"
	  "67154fabf031fd936051dec80b0b6ae29c9503493dde7393b722eafdf5a50b02" },
	{ items, 2, "419c4f4f5052c53c45f3da494d2b67b220d02118e0857cdbcf037f9ea84bbe0c",
	  "cc203910175d786927eeb44ea847328047892ddf8590e723c37205cb74600b0a"
	  "5ab5337c8eb4ceae0494c2cf89529dcf94572ed267473d567aeed6ab873dee08" },
};

static uint8_t key[OPRF_KEY], public[OPRF_ELEMENT];
static struct oprf_batch batch;

static int derive_rfc_key(void **state)
{
	uint8_t seed[32];

	(void)state;
	memset(seed, 0xa3, sizeof seed);
	oprf_derive_key(key, seed, "test key");
	oprf_public_key(key, public);
	return 0;
}

static void evaluate_vector(const struct vector *v)
{
	uint8_t scalar[OPRF_KEY];

	for (batch.n = 0; batch.n < v->n; batch.n++) {
		struct buf in = BUF_INIT;

		hex_put(&in, v->items[batch.n].input);
		hex_read(scalar, sizeof scalar, v->items[batch.n].blind);
		assert_true(oprf_blind(in.data, in.len, scalar, batch.blinded[batch.n]));
		buf_release(&in);
	}
	hex_read(scalar, sizeof scalar, v->nonce);
	assert_true(oprf_evaluate(key, scalar, &batch));
}

static void check_item(const struct item *item, size_t i)
{
	uint8_t blind[OPRF_KEY], out[OPRF_OUTPUT];
	struct buf in = BUF_INIT;

	hex_put(&in, item->input);
	hex_read(blind, sizeof blind, item->blind);
	assert_true(hex_equals(batch.blinded[i], OPRF_ELEMENT, item->blinded));
	assert_true(hex_equals(batch.evaluated[i], OPRF_ELEMENT, item->evaluated));
	assert_true(oprf_finalize(in.data, in.len, blind, batch.evaluated[i], out));
	assert_true(hex_equals(out, sizeof out, item->output));
	memset(out, 0, sizeof out);
	assert_true(oprf(key, in.data, in.len, out));
	assert_true(hex_equals(out, sizeof out, item->output));
	buf_release(&in);
}

static void outputs_and_proofs_match_rfc_vectors(void **state)
{
	(void)state;
	assert_true(hex_equals(key, sizeof key,
			       "e6f73f344b79b379f1a0dd37e07ff62e38d9f71345ce62ae3a9bc60b04ccd909"));
	assert_true(hex_equals(public, sizeof public,
			       "c803e2cc6b05fc15064549b5920659ca4a77b2cca6f04f6b357009335476ad4e"));
	for (const struct vector *v = vectors; v < vectors + sizeof vectors / sizeof *v; v++) {
		evaluate_vector(v);
		assert_true(hex_equals(batch.proof, sizeof batch.proof, v->proof));
		assert_true(oprf_verify(public, &batch));
		for (size_t i = 0; i < v->n; i++)
			check_item(&v->items[i], i);
	}
}

static void proof_covers_the_key_and_every_element(void **state)
{
	uint8_t other[OPRF_ELEMENT];

	(void)state;
	evaluate_vector(&vectors[2]);
	assert_false(oprf_verify(batch.blinded[0], &batch));
	for (size_t bit = 0; bit < 8 * OPRF_PROOF; bit++) {
		batch.proof[bit / 8] ^= (uint8_t)(1u << bit % 8);
		assert_false(oprf_verify(public, &batch));
		batch.proof[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	for (size_t i = 0; i < batch.n; i++) {
		memcpy(other, batch.evaluated[i], sizeof other);
		memcpy(batch.evaluated[i], public, sizeof other);
		assert_false(oprf_verify(public, &batch));
		memcpy(batch.evaluated[i], other, sizeof other);
	}
	assert_true(oprf_verify(public, &batch));
}

/* The identity element, and examples of each class of invalid encoding in RFC 9496. */
static void invalid_elements_are_rejected(void **state)
{
	static const char *const bad[] = {
		"0000000000000000000000000000000000000000000000000000000000000000",
		/* non-canonical field encodings */
		"00ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
		"f3ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		/* negative field elements */
		"0100000000000000000000000000000000000000000000000000000000000000",
		"ed57ffd8c914fb201471d1c3d245ce3c746fcbe63a3679d51b6a516ebebe0e20",
		/* non-square x^2 */
		"26948d35ca62e643e26a83177332e6b6afeb9d08e4268b650f1f5bbd8d81d371",
		/* negative x * y */
		"3eb858e78f5a7254d8c9731174a94f76755fd3941c0ac93735c07ba14579630e",
		/* s = -1, so that y = 0 */
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
	};
	uint8_t blind[OPRF_KEY], element[OPRF_ELEMENT], out[OPRF_OUTPUT];
	size_t i;

	(void)state;
	hex_read(blind, sizeof blind, BLIND);
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		hex_read(element, sizeof element, bad[i]);
		evaluate_vector(&vectors[0]);
		memcpy(batch.evaluated[0], element, sizeof element);
		assert_false(oprf_verify(public, &batch));
		memcpy(batch.blinded[0], element, sizeof element);
		assert_false(oprf_evaluate(key, blind, &batch));
		assert_false(oprf_finalize("x", 1, blind, element, out));
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(outputs_and_proofs_match_rfc_vectors),
		cmocka_unit_test(proof_covers_the_key_and_every_element),
		cmocka_unit_test(invalid_elements_are_rejected),
	};

	return cmocka_run_group_tests(tests, derive_rfc_key, NULL);
}
