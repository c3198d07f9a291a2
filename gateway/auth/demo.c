/* The key and the verification codes of the web app's demo logins (web.development). */
#include "gateway/auth/demo.h"
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/os/file.h"
#include "base/rand.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* 555-0100 to 555-0199 are reserved for fiction. client/web/app/account/demo.ts has the names. */
#define DEMO_NUMBERS 2
static const char *const numbers[DEMO_NUMBERS] = { "+12025550101", "+12025550102" };

struct demo {
	char key[DEMO_KEY_LEN];
	struct sms latest[DEMO_NUMBERS];
};

static int create_key(const char *path, struct rand *rand, struct err *e)
{
	uint8_t secret[DEMO_KEY_LEN / 2];
	char text[DEMO_KEY_LEN + 1];

	rand_fill(rand, secret, sizeof secret);
	hex_encode(text, secret, sizeof secret);
	return file_write_atomic(path, ".new", text, DEMO_KEY_LEN, 0600, 0, e);
}

int demo_open(struct demo **out, const char *data_dir, struct rand *rand, struct err *e)
{
	char *path = xasprintf("%s/demo.key", data_dir);
	struct buf key = BUF_INIT;
	int rv = access(path, F_OK) ? create_key(path, rand, e) : 0;

	*out = xcalloc(1, sizeof **out);
	if (!rv)
		rv = file_read_all(path, DEMO_KEY_LEN, &key, e);
	if (!rv && key.len != DEMO_KEY_LEN)
		rv = err_set(e, ERR_FORMAT, "%s is truncated; delete it to get a new key", path);
	if (!rv)
		memcpy((*out)->key, key.data, DEMO_KEY_LEN);
	buf_release(&key);
	free(path);
	return rv;
}

void demo_record_code(struct demo *demo, const struct sms *m)
{
	unsigned i;

	for (i = 0; demo && i < DEMO_NUMBERS; i++)
		if (strcmp(m->to, numbers[i]) == 0)
			memcpy(demo->latest[i].code, m->code, sizeof m->code);
}

const char *demo_code(const struct demo *demo, const char *key, const char *number)
{
	unsigned i;

	if (strlen(key) != DEMO_KEY_LEN || sodium_memcmp(key, demo->key, DEMO_KEY_LEN))
		return NULL;
	for (i = 0; i < DEMO_NUMBERS; i++)
		if (strcmp(number, numbers[i]) == 0)
			return demo->latest[i].code;
	return NULL;
}
