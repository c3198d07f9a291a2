/* Fuzzes the client's encrypted store, as an attacker with write access could alter it. The input
 * must never decrypt as a row, and an accepted key file must re-encode to the same bytes. */
#include "base/assert.h"
#include "client/e2ee/vault.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct vault_context context = { .table = 1 };
	static struct vault *v;
	struct buf out = BUF_INIT;
	struct vault *from_file;
	struct rand r;
	struct err e;

	rand_seeded(&r, 1);
	if (!v)
		v = vault_new(&r);
	AN(vault_decrypt(v, &context, data, size, &out) == ERR_CHECKSUM);
	AZ(out.len);
	if (vault_import_key(&from_file, data, size, NULL, &e) == 0) {
		AZ(vault_export_key(from_file, NULL, key_wrap_moderate, &r, &out, &e));
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	vault_free(from_file);
	buf_release(&out);
	return 0;
}
