/* Rows and the key file of a store that somebody else could write to: a row that was not
 * sealed does not open, a key file is read as it would be written. */
#include "base/assert.h"
#include "client/e2ee/vault.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct vault_context at = { .table = 1 };
	static struct vault *v;
	struct buf out = BUF_INIT;
	struct vault *from_file;
	struct rand r;
	struct err e;

	rand_seeded(&r, 1);
	if (!v)
		v = vault_new(&r);
	AN(vault_decrypt(v, &at, data, size, &out) == ERR_CHECKSUM);
	AZ(out.len);
	if (vault_import_key(&from_file, data, size, NULL, &e) == 0) {
		AZ(vault_export_key(from_file, NULL, key_wrap_moderate, &r, &out, &e));
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	vault_free(from_file);
	buf_release(&out);
	return 0;
}
