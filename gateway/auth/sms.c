/* Looks up, by name, the SMS provider through which the gateway sends verification codes. */
#include "gateway/auth/sms.h"

#include <string.h>

static const struct sms_provider *const providers[] = { &sms_log, &sms_webhook, &sms_twilio };

const struct sms_provider *sms_provider(const char *name)
{
	unsigned i;

	for (i = 0; i < sizeof providers / sizeof providers[0]; i++)
		if (strcmp(providers[i]->name, name) == 0)
			return providers[i];
	return NULL;
}
