/* Fuzzes safety number codes, encrypted blobs and the parts of a backup; the first byte selects
 * one. The last two are encrypted here with the correct key, as a compromised device of the account
 * could do, so that the fuzzer reaches the plaintext parsers. */
#include "base/assert.h"
#include "client/content/backup.h"
#include "client/e2ee/account/safety.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Checks a scanned code as bytes and as text. Only the exact expected bytes may match. */
static void fuzz_safety_code(const uint8_t *p, size_t n)
{
	uint8_t own[SAFETY_HASH], peer[SAFETY_HASH], code[SAFETY_QR];
	char text[2 * SAFETY_TEXT];
	int rv;

	memset(own, 1, sizeof own);
	memset(peer, 2, sizeof peer);
	safety_qr(code, peer, own);
	rv = safety_qr_check(p, n, own, peer);
	AN((rv == 0) == (n == sizeof code && !memcmp(p, code, n)));
	n = n < sizeof text ? n : sizeof text - 1;
	memcpy(text, p, n);
	text[n] = 0;
	safety_text_check(text, own, peer);
}

/* Encrypts the input as a blob with arbitrary padding. Only valid padding may be accepted. */
static void fuzz_blob(const uint8_t *p, size_t n, struct rand *r)
{
	static const char label[] = "quipu/1 blob";
	uint8_t key[PRIM_KEY] = { 7 }, ad[sizeof label + 8] = { 0 }, *nonce;
	struct buf ciphertext = BUF_INIT, out = BUF_INIT;
	size_t len = n;

	memcpy(ad, label, sizeof label);
	ad[sizeof ad - 1] = 9;
	nonce = buf_extend(&ciphertext, PRIM_AEAD_NONCE + n + PRIM_AEAD_TAG);
	rand_fill(r, nonce, PRIM_AEAD_NONCE);
	prim_aead_encrypt(nonce + PRIM_AEAD_NONCE, key, nonce, ad, sizeof ad, p, n);
	while (len && !p[len - 1])
		len--;
	if (len && p[len - 1] == 0x80) {
		AZ(blob_decrypt(key, 9, ciphertext.data, ciphertext.len, &out));
		AN(out.len == len - 1 && !memcmp(out.data, p, out.len));
	} else {
		AN(blob_decrypt(key, 9, ciphertext.data, ciphertext.len, &out) == ERR_FORMAT);
	}
	AN(blob_decrypt(key, 8, ciphertext.data, ciphertext.len, &out) == ERR_CHECKSUM);
	buf_release(&ciphertext);
	buf_release(&out);
}

/* Checks that an accepted root survives a round trip, and passes the input to the other parsers. */
static void fuzz_backup(const uint8_t *p, size_t n, struct rand *r)
{
	static const struct backup_keys keys;
	static struct backup_root root, decoded;
	struct buf b = BUF_INIT, records = BUF_INIT;
	uint8_t key[RECOVERY_KEY_LEN];

	if (n > BLOB_MAX)
		return;
	buf_put(&b, keys.id, sizeof keys.id);
	blob_encrypt(keys.root, 1, p, n, r, &b);
	AZ(backup_decrypt_chunk(&keys, 1, keys.name,
				bytes_of(b.data + sizeof keys.id, b.len - sizeof keys.id),
				&records));
	if (!backup_decrypt_root(&keys, 1, buf_bytes(&b), &root)) {
		buf_clear(&b);
		backup_encrypt_root(&keys, 1, &root, r, &b);
		AN(b.len <= BACKUP_ROOT_MAX);
		AZ(backup_decrypt_root(&keys, 1, buf_bytes(&b), &decoded));
		/* The decoder zeroes the padding.
		 * NOLINTNEXTLINE(bugprone-suspicious-memory-comparison) */
		AZ(memcmp(&root, &decoded, sizeof root));
	}
	buf_clear(&b);
	buf_put(&b, p, n);
	buf_u8(&b, 0);
	recovery_key_parse(key, (const char *)b.data);
	buf_release(&b);
	buf_release(&records);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rand r;

	if (!size)
		return 0;
	rand_seeded(&r, 1);
	switch (data[0] % 3) {
	case 0:
		fuzz_safety_code(data + 1, size - 1);
		break;
	case 1:
		fuzz_blob(data + 1, size - 1, &r);
		break;
	case 2:
		fuzz_backup(data + 1, size - 1, &r);
		break;
	}
	return 0;
}
