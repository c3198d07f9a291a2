/* Lists one page of the objects in an S3 bucket. */
#include "media/s3/operations.h"
#include "media/store/object_id.h"

#include <stdio.h>
#include <string.h>

struct listing {
	struct s3_page page;
	char after[S3_TEXT_MAX]; /* the start-after key */
};

static void list_next(struct s3_job *job);

/* Keys that are not object names are skipped. If that leaves a page empty, the next page is
 * fetched, so that an empty result always means the end of the listing. */
static void on_list(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct listing *list = job->state;
	size_t n = strlen(job->s3->config.prefix), at;
	struct media_store_call *c = job->call;
	const char *key = "";

	if (status != 200) {
		s3_finish(job, s3_set_response_error(job, status, body, "cannot list the bucket"));
		return;
	}
	if (s3_parse_page(body->data, body->len, &list->page, &job->err)) {
		err_wrap(&job->err, "cannot list the bucket");
		s3_finish(job, ERR_UNAVAILABLE);
		return;
	}
	for (at = 0; at < list->page.keys.len; at += strlen(key) + 1) {
		uint8_t id[MEDIA_ID];

		key = (char *)list->page.keys.data + at;
		if (!strncmp(key, job->s3->config.prefix, n) &&
		    strlen(key + n) == MEDIA_NAME_SIZE - 1 && media_id_parse(id, key + n) &&
		    c->names.len < MEDIA_LIST_MAX * MEDIA_NAME_SIZE)
			buf_put(&c->names, key + n, MEDIA_NAME_SIZE);
	}
	c->more = list->page.more;
	if (!c->more || c->names.len) {
		s3_finish(job, 0);
	} else if (strcmp(key, list->after) <= 0) {
		err_set(&job->err, ERR_UNAVAILABLE,
			"cannot list the bucket: the server's pagination does not advance");
		s3_finish(job, ERR_UNAVAILABLE);
	} else {
		snprintf(list->after, sizeof list->after, "%s", key);
		list_next(job);
	}
}

static void list_next(struct s3_job *job)
{
	struct listing *list = job->state;

	s3_begin_list(job, job->s3->config.prefix, list->after, on_list);
	s3_send(job);
}

static void start_list(struct s3_job *job)
{
	struct listing *list = job->state;

	buf_clear(&job->call->names);
	if (*job->name)
		snprintf(list->after, sizeof list->after, "%s%s", job->s3->config.prefix,
			 job->name);
	list_next(job);
}

static void release_list(struct s3_job *job)
{
	struct listing *list = job->state;

	s3_page_release(&list->page);
}

const struct s3_operation s3_list_operation = {
	.state_size = sizeof(struct listing),
	.start = start_list,
	.release = release_list,
};
