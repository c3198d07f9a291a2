/* Where a bucket is, and who we are there.
 *
 *	s3://BUCKET/PREFIX?key=FILE&region=eu-central-1&server=https://s3.example.org
 *
 * key        file of mode 0600 as other tools of S3 have it: aws_access_key_id = …,
 *            aws_secret_access_key = …, and aws_session_token with temporary ones
 * region     us-east-1 where it is not said
 * server     Amazon's of that region where it is not said
 * near       yes: the server may be on this machine or its own network, and plain http
 * ca         PEM file of authorities for its certificate, besides the system's
 * names      host: the bucket is in the server's name (BUCKET.s3.example.org), else in paths
 * direct     yes: people read objects from the bucket itself, by signed URLs
 * part_mib   objects above that go up in parts of so many MiB
 * silent_s   a server that says nothing for so long is down */
#ifndef QUIPU_MEDIA_STORE_S3_CONFIG_H
#define QUIPU_MEDIA_STORE_S3_CONFIG_H

#include "base/err.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define S3_PATH_MAX 400
#define S3_PART_MIN_MIB 5 /* the service's own rule, but for the last part */
#define S3_PART_MAX_MIB 5120

struct s3_place {
	char bucket[64], prefix[256], region[40]; /* prefix: with the slash behind it */
	char server[256]; /* "https://s3.example.org:8080", the bucket's own name in it */
	const char *host; /* of it, as a request names it */
	char key[S3_PATH_MAX], ca[S3_PATH_MAX];
	bool near, in_host, direct;
	uint64_t part; /* bytes */
	uint32_t silent_ms;
};

bool s3_is_place(const char *text);
/* ERR_CONFIG.  Opens nothing.  `p` must stay where it is. */
int s3_place(struct s3_place *p, const char *text, struct err *e);

struct s3_key {
	char id[256], secret[256], token[2560]; /* token: "" where there is none */
};
/* What stands in the file.  ERR_FORMAT */
int s3_key_parse(struct s3_key *k, const char *text, size_t n, struct err *e);
int s3_key_read(struct s3_key *k, const char *path, struct err *e);

#endif
