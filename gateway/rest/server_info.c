/* Routes for the web app before it has an account.
 *
 *   GET  /v1/server  Describes the server.
 *   POST /v1/demo    Returns the latest verification code of a demo number (gateway/auth/demo.h).
 */
#include "gateway/auth/registration.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

static bool in_development_mode(struct http_req *r)
{
	const struct registration *reg = r->context;

	return reg->demo && http_client_is_local(r);
}

static void get_server(struct http_req *r)
{
	const struct registration *reg = r->context;

	http_begin_json(r);
	json_put_bool(&r->json, "registration", reg->sms);
	json_put_bool(&r->json, "backup", reg->sms && r->env->conf->media.backup_quota);
	json_put_bool(&r->json, "development", in_development_mode(r));
	http_reply_json(r, 200);
}

static void post_demo(struct http_req *r)
{
	const struct registration *reg = r->context;
	const char *key, *number, *code;
	json_t *o;

	if (!in_development_mode(r)) {
		http_problem(r, 404, "not-found", "No such resource",
			     "demo logins require web.development and a direct loopback request");
		return;
	}
	o = rest_parse_body(r);
	key = o ? rest_get_string(r, o, "key", DEMO_KEY_LEN, true) : NULL;
	number = key ? rest_get_string(r, o, "number", PHONE_E164_SIZE, true) : NULL;
	code = number ? demo_code(reg->demo, key, number) : NULL;
	if (code) {
		json_put_string(http_begin_json(r), "code", code);
		http_reply_json(r, 200);
	} else if (number) {
		http_problem(r, 403, "forbidden", "The demo key or the number is wrong", NULL);
	}
	json_decref(o);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/server", get_server, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "POST", "/v1/demo", post_demo, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ 0 },
};

void rest_add_server_info(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
