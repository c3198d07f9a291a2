/* `quipu profile` and `quipu group picture`: the names and pictures that others see. */
#include "client/quipu_attachments.h"
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <stdlib.h>
#include <string.h>

static int save_picture(struct app *a, uint64_t id, const struct quipu_picture *picture)
{
	FILE *file;
	bool written;

	if (!picture->size)
		return app_fail(a, "not-found", "cannot save the picture: %s has none",
				id == quipu_account(a->q)->id ? "your profile" :
								quipu_name(a->q, id));
	file = fopen(a->opt.save, "wxe");
	written = file && fwrite(picture->data, picture->size, 1, file) == 1;
	if (!file || fclose(file) || !written)
		return app_fail(a, "file", "cannot save the picture as %s: %m", a->opt.save);
	return APP_OK;
}

/* Prints the name and picture of an account or group, and applies --save. */
static int show(struct app *a, uint64_t id, const char *name, const struct quipu_picture *picture)
{
	if (a->opt.json)
		view_event("profile", "{s:o,s:s,s:s,s:I}", "account", view_id(id), "name",
			   quipu_name(a->q, id), "profileName", name, "pictureSize",
			   (json_int_t)picture->size);
	else if (!a->opt.quiet)
		printf("name: %s\npicture: %s\n", view_safe(name),
		       picture->size ? view_size(picture->size) : "none");
	return a->opt.save ? save_picture(a, id, picture) : APP_OK;
}

static int show_profile(struct app *a, uint64_t account)
{
	struct quipu_profile *profile;
	struct quipu_error e;
	int rv;

	if (quipu_get_profile(a->q, account, &profile, &e))
		return app_report(a, &e);
	rv = show(a, account, profile->name, &profile->picture);
	quipu_free(profile);
	return rv;
}

int cmd_profile(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	uint64_t account;
	int rv = app_open_chat(a, argv[0] ? argv[0] : "me", &account);

	if (!rv && quipu_is_group(account))
		return cli_usage_error("%s is a group; use `quipu group picture`", argv[0]);
	if (!rv && a->opt.sync) {
		quipu_refresh_profile(a->q, account, &op);
		rv = app_wait(a, &op);
	}
	return rv ? rv : show_profile(a, account);
}

/* Publishes the name and the picture, each unless it is NULL. */
static int set_profile(struct app *a, const char *name, const struct quipu_picture *picture)
{
	struct quipu_op op = app_op(a);
	int rv;

	quipu_set_profile(a->q, name, picture, &op);
	rv = app_wait(a, &op);
	if (!rv)
		rv = app_try_sync(a);
	return rv ? rv : show_profile(a, quipu_account(a->q)->id);
}

int cmd_profile_name(struct app *a, char **argv)
{
	char *name = compose_join(argv);
	int rv = app_open(a);

	if (!rv)
		rv = set_profile(a, name, NULL);
	free(name);
	return rv;
}

/* Converts an image file. Leaves *picture unchanged if `path` is "off". */
static int load_picture(struct app *a, const char *path, struct quipu_picture **picture)
{
	struct quipu_op op = app_op(a);

	if (strcmp(path, "off") == 0)
		return APP_OK;
	quipu_make_picture(a->q, path, picture, &op);
	if (app_await(a, &op))
		return a->status;
	return op.error.code ? app_fail(a, op.error.name, "%s", op.error.message) : APP_OK;
}

static const struct quipu_picture no_picture;

int cmd_profile_picture(struct app *a, char **argv)
{
	struct quipu_picture *picture = NULL;
	int rv = app_open(a);

	if (!rv)
		rv = load_picture(a, argv[0], &picture);
	if (!rv)
		rv = set_profile(a, NULL, picture ? picture : &no_picture);
	quipu_free(picture);
	return rv;
}

int cmd_group_picture(struct app *a, char **argv)
{
	struct quipu_picture *picture = NULL;
	struct quipu_op op = app_op(a);
	struct quipu_group *group;
	struct quipu_error e;
	uint64_t id;
	int rv = group_open(a, argv[0], &id);

	if (!rv && argv[1])
		rv = load_picture(a, argv[1], &picture);
	if (!rv && argv[1]) {
		quipu_group_set_info(a->q, id, NULL, picture ? picture : &no_picture, NULL, &op);
		rv = app_wait(a, &op);
	}
	quipu_free(picture);
	if (rv)
		return rv;
	if (quipu_get_group(a->q, id, &group, &e))
		return app_report(a, &e);
	rv = show(a, id, group->title, group->picture);
	quipu_free(group);
	return rv;
}
