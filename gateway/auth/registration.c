/* Sets up the gateway for its routes that register and discover accounts by phone number. Opens the
 * configured SMS provider and loads the registration key, the cluster-wide secret that protects
 * phone numbers and verification codes (verification_token.h). */
#include "base/server/conf.h"
#include "base/server/key_files.h"
#include "gateway/auth/registration.h"
#include "gateway/net/io.h"

#include <stdlib.h>

int registration_open(struct registration *reg, struct io_context *io, const struct conf *c,
		      struct err *e)
{
	const char *name = c->registration.provider;
	struct key_file key = key_file_locate(c, KEY_NUMBER);
	int rv;

	if (!*name)
		return 0;
	if (!key.configured)
		return err_set(e, ERR_CONFIG,
			       "cannot enable registration: in a cluster, registration.key or "
			       "node.keys must provide a key that is identical on all nodes");
	if (key_file_prepare(&key, c, KEY_NUMBER, e))
		return err_wrap(e, "cannot load registration.key");
	rv = verification_key_open(&reg->key, key.path, key.generate, io->rand, e);
	if (!rv && c->web.development)
		rv = demo_open(&reg->demo, c->node.data, io->rand, e);
	if (rv)
		return rv;
	reg->sms = sms_provider(name);
	if (!reg->sms)
		return err_set(e, ERR_CONFIG, "unknown registration.provider %s", name);
	rv = reg->sms->open(io, c, &reg->sms_state, e);
	if (rv)
		reg->sms = NULL;
	return rv;
}

void registration_close(struct registration *reg)
{
	if (reg->sms)
		reg->sms->close(reg->sms_state);
	verification_key_free(reg->key);
	free(reg->demo);
}
