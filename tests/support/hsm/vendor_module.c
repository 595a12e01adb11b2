/* A PKCS#11 module that wraps SoftHSM and adds the restrictions that vendors document (docs/hsm.md
 * has the sources). Where a vendor names no return value, the one here is our choice.
 *
 * The text given to C_Initialize selects the profile. Tests inject faults through the exported
 * variables. */

#include <dlfcn.h>
#include <p11-kit/pkcs11.h>
#include <stdio.h>
#include <string.h>

#define HMAC_KEY 0x2dUL /* CKK_SHA512_HMAC */
#define NSHIELD_KEY_GEN 0xde436999UL
#define PIN_TRIES 5

/* After `fail_skip` calls of the function `fail_name`, its next `fail_count` calls return
 * `fail_code`. With `fail_late`, they take effect first. */
char fail_name[32];
long fail_skip, fail_count, fail_code, fail_late;
long logins, wrong_pins;

static CK_FUNCTION_LIST own, *real;
static char profile[32];
static CK_BBOOL no = CK_FALSE;
static CK_KEY_TYPE generic = CKK_GENERIC_SECRET;
static CK_ULONG key_bytes = 64;
static const CK_ATTRIBUTE_TYPE cipher_uses[] = {CKA_ENCRYPT, CKA_DECRYPT, CKA_WRAP, CKA_UNWRAP};

static int is(const char *name) { return !strcmp(profile, name); }
static int minimal(void) { return is("cloudhsm") || is("yubihsm") || is("cloudkms"); }

static int fails(const char *name)
{
	return !strcmp(name, fail_name) && fail_skip-- <= 0 && fail_count > 0 && fail_count--;
}

#define CALL(name, ...) \
	(fails(#name) ? ((void)(fail_late && real->name(__VA_ARGS__)), (CK_RV)fail_code) \
		      : real->name(__VA_ARGS__))

struct template {
	CK_ATTRIBUTE items[32];
	CK_ULONG count;
};

static CK_ATTRIBUTE *get(struct template *t, CK_ATTRIBUTE_TYPE type)
{
	for (CK_ULONG i = 0; i < t->count; i++)
		if (t->items[i].type == type)
			return &t->items[i];
	return NULL;
}

#define VALUE(t, type, c_type) (get(t, type) ? *(c_type *)get(t, type)->pValue : 0)

/* Refuses a template as the device would, or turns it into one for SoftHSM. */
static CK_RV translate(struct template *t, CK_ATTRIBUTE *items, CK_ULONG count)
{
	memcpy(t->items, items, count * sizeof *items);
	t->count = count;
	if (VALUE(t, CKA_CLASS, CK_ULONG) == CKO_DATA) {
		int private = VALUE(t, CKA_PRIVATE, CK_BBOOL);
		return is("cloudhsm") || (is("yubihsm") && private) ? CKR_ATTRIBUTE_VALUE_INVALID : CKR_OK;
	}
	int hmac = VALUE(t, CKA_KEY_TYPE, CK_ULONG) == HMAC_KEY;
	CK_ATTRIBUTE *id = get(t, CKA_ID);
	if (hmac ? is("cloudhsm") : is("yubihsm"))
		return CKR_TEMPLATE_INCONSISTENT;
	if (is("yubihsm") && get(t, CKA_VALUE_LEN))
		return CKR_ATTRIBUTE_TYPE_INVALID;
	if (is("yubihsm") && (!VALUE(t, CKA_TOKEN, CK_BBOOL) || (id && id->ulValueLen > 256)))
		return CKR_ATTRIBUTE_VALUE_INVALID;
	if (is("nshield") && !hmac)
		get(t, CKA_SIGN)->pValue = &no;
	if (is("short-ids") && id)
		id->ulValueLen = 20;
	for (int i = 0; i < 4; i++) {
		if ((is("cloudhsm") || is("weak-defaults")) && get(t, cipher_uses[i]))
			return CKR_ATTRIBUTE_TYPE_INVALID;
		if (is("cloudhsm"))
			t->items[t->count++] = (CK_ATTRIBUTE){cipher_uses[i], &no, sizeof no};
	}
	return CKR_OK;
}

static CK_RV create(CK_SESSION_HANDLE s, CK_ATTRIBUTE *items, CK_ULONG count, CK_OBJECT_HANDLE *out)
{
	struct template t;
	CK_RV rv = is("cloudkms") ? CKR_FUNCTION_NOT_SUPPORTED : translate(&t, items, count);
	return rv ? rv : CALL(C_CreateObject, s, t.items, t.count, out);
}

static CK_RV generate(CK_SESSION_HANDLE s, CK_MECHANISM *asked, CK_ATTRIBUTE *items, CK_ULONG count,
		      CK_OBJECT_HANDLE *out)
{
	CK_MECHANISM mechanism = {CKM_GENERIC_SECRET_KEY_GEN, NULL, 0};
	struct template t;
	CK_RV rv = translate(&t, items, count);
	if (rv)
		return rv;
	if (asked->mechanism != (is("nshield") ? NSHIELD_KEY_GEN : mechanism.mechanism))
		return CKR_MECHANISM_INVALID;
	get(&t, CKA_KEY_TYPE)->pValue = &generic;
	if (is("yubihsm"))
		t.items[t.count++] = (CK_ATTRIBUTE){CKA_VALUE_LEN, &key_bytes, sizeof key_bytes};
	return CALL(C_GenerateKey, s, &mechanism, t.items, t.count, out);
}

static CK_RV mechanisms(CK_SLOT_ID slot, CK_MECHANISM_TYPE *out, CK_ULONG *count)
{
	CK_MECHANISM_TYPE listed[] = {CKM_SHA512_HMAC, CKM_GENERIC_SECRET_KEY_GEN, NSHIELD_KEY_GEN};
	*count = is("nshield") ? 3 : 2;
	if (out)
		memcpy(out, listed, *count * sizeof *out);
	return CKR_OK;
}

static CK_RV token_info(CK_SLOT_ID slot, CK_TOKEN_INFO *info)
{
	CK_RV rv = real->C_GetTokenInfo(slot, info);
	if (wrong_pins >= PIN_TRIES - 1)
		info->flags |= wrong_pins < PIN_TRIES ? CKF_USER_PIN_FINAL_TRY : CKF_USER_PIN_LOCKED;
	return rv;
}

static CK_RV login(CK_SESSION_HANDLE s, CK_USER_TYPE user, CK_BYTE *pin, CK_ULONG length)
{
	logins++;
	CK_RV rv = wrong_pins >= PIN_TRIES ? CKR_PIN_LOCKED : CALL(C_Login, s, user, pin, length);
	wrong_pins = rv == CKR_OK ? 0 : wrong_pins + (rv == CKR_PIN_INCORRECT);
	return rv;
}

static CK_RV set_pin(CK_SESSION_HANDLE s, CK_BYTE *old, CK_ULONG n, CK_BYTE *new, CK_ULONG m)
{
	return minimal() ? CKR_FUNCTION_NOT_SUPPORTED : CALL(C_SetPIN, s, old, n, new, m);
}

static CK_RV copy(CK_SESSION_HANDLE s, CK_OBJECT_HANDLE object, CK_ATTRIBUTE *items, CK_ULONG count,
		  CK_OBJECT_HANDLE *out)
{
	return minimal() ? CKR_FUNCTION_NOT_SUPPORTED : CALL(C_CopyObject, s, object, items, count, out);
}

static CK_RV sign(CK_SESSION_HANDLE s, CK_BYTE *data, CK_ULONG length, CK_BYTE *out, CK_ULONG *size)
{
	static unsigned calls;
	CK_RV rv = real->C_Sign(s, data, length, out, size); /* also an error ends the operation */
	if (fails("C_Sign"))
		rv = fail_code;
	else if (is("cloudhsm") && ++calls % 20 == 0) /* throttled */
		rv = CKR_FUNCTION_FAILED;
	if (rv)
		memset(out, 0, *size);
	return rv;
}

static CK_RV destroy(CK_SESSION_HANDLE s, CK_OBJECT_HANDLE object)
{
	return CALL(C_DestroyObject, s, object);
}

static CK_RV find(CK_SESSION_HANDLE s, CK_OBJECT_HANDLE *out, CK_ULONG most, CK_ULONG *count)
{
	return CALL(C_FindObjects, s, out, most, count);
}

static CK_RV attributes(CK_SESSION_HANDLE s, CK_OBJECT_HANDLE object, CK_ATTRIBUTE *out, CK_ULONG n)
{
	return CALL(C_GetAttributeValue, s, object, out, n);
}

static CK_RV initialize(void *given)
{
	CK_C_INITIALIZE_ARGS arguments = *(CK_C_INITIALIZE_ARGS *)given;
	snprintf(profile, sizeof profile, "%s", (char *)arguments.pReserved);
	arguments.pReserved = NULL;
	return real->C_Initialize(&arguments);
}

CK_RV C_GetFunctionList(CK_FUNCTION_LIST **list)
{
	void *library = dlopen(SOFTHSM, RTLD_NOW);
	if (!library || ((CK_C_GetFunctionList)dlsym(library, "C_GetFunctionList"))(&real))
		return CKR_GENERAL_ERROR;
	own = *real;
	own.C_Initialize = initialize;
	own.C_GetMechanismList = mechanisms;
	own.C_GetTokenInfo = token_info;
	own.C_Login = login;
	own.C_SetPIN = set_pin;
	own.C_CreateObject = create;
	own.C_GenerateKey = generate;
	own.C_CopyObject = copy;
	own.C_DestroyObject = destroy;
	own.C_FindObjects = find;
	own.C_GetAttributeValue = attributes;
	own.C_Sign = sign;
	*list = &own;
	return CKR_OK;
}
