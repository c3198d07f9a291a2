/* The encrypted key-value pairs that an application stores through libquipu.
 *
 * A value is stored under a keyed hash of its key, so the database does not reveal the keys. Its
 * plaintext is the key, a NUL byte and the data. */
#include "base/codec/utf8.h"
#include "client/runtime/runtime.h"

#include <string.h>

static uint64_t value_id(const struct quipu *q, const char *key)
{
	uint8_t input[32 + QUIPU_KEY_MAX], hash[SHA256_LEN];
	size_t n = strlen(key);

	vault_derive(q->vault, "quipu/1 value key", input, 32);
	memcpy(input + 32, key, n);
	sha256(input, 32 + n, hash);
	prim_wipe(input, sizeof input);
	return get_u64(hash);
}

int quipu_set_value(struct quipu *q, const char *key, const void *data, size_t size,
		    struct quipu_error *error)
{
	size_t n = key ? strlen(key) : 0;
	struct buf plain = BUF_INIT;
	int rv;

	if (!n || n > QUIPU_KEY_MAX || !utf8_valid(key, n))
		return runtime_fail(
			error, QUIPU_ERR_INVALID, "invalid",
			"cannot store the value: its key must be 1 to %d bytes of UTF-8",
			QUIPU_KEY_MAX);
	if (size > QUIPU_VALUE_MAX)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot store the value: it is %zu bytes, the limit is %d",
				    size, QUIPU_VALUE_MAX);
	rv = runtime_enter(q, 0, error);
	if (rv)
		return rv;
	if (size) {
		buf_reserve(&plain, n + 1 + size);
		buf_put(&plain, key, n + 1);
		buf_put(&plain, data, size);
	}
	db_value_put(q->db, DB_VALUE_APPLICATION, value_id(q, key), plain.data, plain.len);
	prim_wipe_buf(&plain);
	return runtime_leave(q, QUIPU_OK, error);
}

struct selection {
	const char *prefix;
	struct quipu_values *result;
	struct buf items;
};

static void select_value(void *arg, uint64_t id, struct bytes plain)
{
	size_t n = strnlen((const char *)plain.data, plain.len);
	struct selection *s = arg;
	struct quipu_value value;

	(void)id;
	if (n == plain.len || strncmp((const char *)plain.data, s->prefix, strlen(s->prefix)) != 0)
		return;
	value.key = result_copy(s->result, plain.data, plain.len);
	value.data = value.key + n + 1;
	value.size = plain.len - n - 1;
	buf_put(&s->items, &value, sizeof value);
	s->result->n++;
}

int quipu_get_values(struct quipu *q, const char *prefix, struct quipu_values **values,
		     struct quipu_error *error)
{
	struct selection s = { .prefix = prefix ? prefix : "" };
	int rv = runtime_enter(q, 0, error);

	*values = NULL;
	if (rv)
		return rv;
	s.result = result_new(sizeof *s.result);
	db_value_each(q->db, DB_VALUE_APPLICATION, select_value, &s);
	s.result->items = result_copy(s.result, s.items.data, s.items.len);
	buf_release(&s.items);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(s.result);
	else
		*values = s.result;
	return rv;
}
