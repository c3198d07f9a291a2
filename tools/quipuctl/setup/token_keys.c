/* quipuctl token-keys: rotates the key that signs access tokens. */
#include "base/rand.h"
#include "gateway/auth/token.h"
#include "tools/quipuctl/common/module.h"

#include <stdio.h>

/* Edits the key file directly, because all gateways must use copies of the same file. */
static int change_token_keys(struct ctl *c, enum token_step step)
{
	static const char *const names[] = { "add", "switch", "retire" };
	static const char *const messages[] = {
		"Added a new key, which does not sign tokens yet.",
		"The newest key now signs tokens. Tokens signed by older keys remain "
		"valid.",
		"Removed all keys except the signing key.",
	};
	struct err e = { 0 };
	int rv = token_keys_rotate(c->args[0], step, &rand_real, &e);

	if (rv)
		return ctl_fail_locally(c, "rejected", &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "step", names[step]));
	printf("%s\nCopy the file to all nodes and run `quipuctl reload` on each.%s\n",
	       messages[step],
	       step == TOKEN_KEYS_SWITCH ?
		       "\n"
		       "Wait until all older tokens have expired before you retire the old "
		       "keys." :
		       "");
	return CTL_OK;
}

static int ctl_token_keys_add(struct ctl *c)
{
	return change_token_keys(c, TOKEN_KEYS_ADD);
}

static int ctl_token_keys_switch(struct ctl *c)
{
	return change_token_keys(c, TOKEN_KEYS_SWITCH);
}

static int ctl_token_keys_retire(struct ctl *c)
{
	return change_token_keys(c, TOKEN_KEYS_RETIRE);
}

static int ctl_token_keys_export(struct ctl *c)
{
	struct err e = { 0 };
	int rv = token_keys_export_media(c->args[0], c->args[1], &e);

	if (rv)
		return ctl_fail_locally(c, "rejected", &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b}", "ok", 1));
	printf("Wrote %s. Install it as token.key on the media workers.\n", c->args[1]);
	return CTL_OK;
}

#define ABOUT_KEY_FILE                                                                 \
	"FILE is the key file in the tokens.key setting, by default token.key in the " \
	"node.keys directory. Afterwards, copy it to all nodes and run \"quipuctl reload\" on each."

static const struct cli_command command_table[] = {
	{ "token-keys", "", "Rotate the key that signs access tokens",
	  .description = "Run \"add\", \"switch\" and \"retire\" in that order. After each "
			 "step, copy the key file to all nodes and run \"quipuctl reload\" on "
			 "each. Users stay logged in." },
	{ "token-keys add", "FILE", "Add a token key that verifies but does not sign yet",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_add),
	  .description = "This is step 1 of 3 in rotating the key that signs access tokens. "
			 "The next step is \"quipuctl token-keys switch\".\n" ABOUT_KEY_FILE,
	  .example = "quipuctl token-keys add data/token.key" },
	{ "token-keys switch", "FILE", "Start signing tokens with the newest key",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_switch),
	  .description = "This is step 2 of 3 in rotating the key that signs access tokens, "
			 "after \"quipuctl token-keys add\". Tokens signed with older keys "
			 "remain valid until you run \"quipuctl token-keys "
			 "retire\".\n" ABOUT_KEY_FILE,
	  .example = "quipuctl token-keys switch data/token.key" },
	{ "token-keys retire", "FILE", "Remove all token keys except the signing key",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_retire),
	  .description = "This is the last step in rotating the key that signs access tokens. "
			 "Tokens signed with the removed keys become invalid, so wait until "
			 "they have expired.\n" ABOUT_KEY_FILE,
	  .example = "quipuctl token-keys retire data/token.key" },
	{ "token-keys export", "FILE OUTPUT", "Write the token keys for media workers",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_export),
	  .description = "OUTPUT verifies access tokens and signs media URLs, but cannot issue "
			 "tokens. Give it to the workers that have the media role and not the "
			 "gateway role, in place of FILE. Repeat this after each rotation step.",
	  .example = "quipuctl token-keys export data/token.key token-media.key" },
	{ 0 },
};

const struct ctl_module ctl_token_keys_module = { .commands = command_table };
