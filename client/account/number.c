/* Normalizes an account's phone number for applications, with the server's parser. */
#include "base/proto/phone_number.h"
#include "client/runtime/runtime.h"

static_assert(QUIPU_NUMBER_SIZE == PHONE_E164_SIZE, "both hold a number in E.164 format");

static int normalize(const char *number, const char *home, char e164[QUIPU_NUMBER_SIZE],
		     struct quipu_error *error)
{
	struct phone_number parsed;
	const char *cause = phone_number_parse_dialed(&parsed, number, home);

	*e164 = 0;
	if (cause)
		return runtime_fail(error, QUIPU_ERR_INVALID, "number", "%s", cause);
	memcpy(e164, parsed.e164, strlen(parsed.e164) + 1);
	return QUIPU_OK;
}

int quipu_normalize_number(const char *number, char e164[QUIPU_NUMBER_SIZE],
			   struct quipu_error *error)
{
	return normalize(number, "", e164, error);
}

int quipu_complete_number(struct quipu *q, const char *number, char e164[QUIPU_NUMBER_SIZE],
			  struct quipu_error *error)
{
	char own[QUIPU_NUMBER_SIZE];

	quipu_get_number(q, q->account, own);
	return normalize(number, own, e164, error);
}
