/* A PKCS#11 module that wraps SoftHSM and adds the restrictions that vendors document (docs/reference/hsm-devices.md
 * has most sources). Where a vendor names no return value, the one here is our choice. The other sources are:
 *
 * Luna only unwraps secret keys: https://github.com/ThalesGroup/pycryptoki/issues/23
 *   https://www.thalesdocs.com/gphsm/luna/7/docs/network/Content/sdk/mechanisms/CKM_AES_KW.htm
 * nShield's generic secrets may only derive keys: https://github.com/OpenSC/libp11/issues/499
 * CloudHSM refuses some attributes, and may be busy:
 *   https://docs.aws.amazon.com/cloudhsm/latest/userguide/pkcs11-attributes-interpreting.html
 *   https://docs.aws.amazon.com/cloudhsm/latest/userguide/troubleshoot-hsm-throttling.html
 *
 * The text given to C_Initialize selects the profile. Tests inject faults through the exported
 * variables. */

#include <dlfcn.h>
#include <p11-kit/pkcs11.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define HMAC_KEY 0x2dUL /* CKK_SHA512_HMAC */
#define NSHIELD_KEY_GEN 0xde436999UL
#define LUNA_AES_KW 0x80000170UL
#define PIN_TRIES 5

/* After `fail_skip` calls of the function `fail_name`, its next `fail_count` calls return
 * `fail_code`. With `fail_late`, they take effect first. */
char fail_name[32];
long fail_skip, fail_count, fail_code, fail_late;
long logins, wrong_pins, unwraps, searches_without_class;
/* After each new token object, the next `lag` searches do not find it, and as many reads of it
 * fail: they reach an HSM of the cluster that does not have it yet. */
long lag;
/* The function `hang_name` sets `hang` from 1 to 2 and waits until it is 0. After 10 s it sets 3
 * and goes on. */
char hang_name[32];
volatile long hang;
/* Each C_Sign takes `sign_ms`, and is counted in `signs`. */
long sign_ms, signs;

static CK_FUNCTION_LIST own, *real;
static char profile[32];
static CK_OBJECT_HANDLE fresh, wrapping_key;
static long missed_searches, missed_reads;
static CK_BBOOL no = CK_FALSE, yes = CK_TRUE;
static CK_OBJECT_CLASS secret_key = CKO_SECRET_KEY;
static CK_MECHANISM key_wrap = {CKM_AES_KEY_WRAP, NULL, 0};
static CK_KEY_TYPE generic = CKK_GENERIC_SECRET;
static const CK_ATTRIBUTE_TYPE cipher_uses[] = {CKA_ENCRYPT, CKA_DECRYPT, CKA_WRAP, CKA_UNWRAP};

static int is(const char *name) { return !strcmp(profile, name); }
static int minimal(void) { return is("cloudhsm") || is("cloudkms"); }

static int fails(const char *name)
{
	if (hang == 1 && !strcmp(name, hang_name)) {
		hang = 2;
		for (int ms = 0; hang && ms < 10000; ms++)
			usleep(1000);
		hang = hang ? 3 : 0;
	}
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
	if (is("old-attributes") && get(t, CKA_COPYABLE))
		return CKR_ATTRIBUTE_TYPE_INVALID;
	if (VALUE(t, CKA_CLASS, CK_ULONG) == CKO_DATA)
		return is("cloudhsm") ? CKR_ATTRIBUTE_VALUE_INVALID : CKR_OK;
	int hmac = VALUE(t, CKA_KEY_TYPE, CK_ULONG) == HMAC_KEY;
	CK_ATTRIBUTE *id = get(t, CKA_ID);
	if (hmac && is("cloudhsm"))
		return CKR_TEMPLATE_INCONSISTENT;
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

static CK_RV created(CK_RV rv, struct template *t, CK_OBJECT_HANDLE *out)
{
	if (rv == CKR_OK && VALUE(t, CKA_TOKEN, CK_BBOOL))
		fresh = *out, missed_searches = missed_reads = lag;
	return rv;
}

static CK_RV create(CK_SESSION_HANDLE s, CK_ATTRIBUTE *items, CK_ULONG count, CK_OBJECT_HANDLE *out)
{
	struct template t;
	CK_RV rv = is("cloudkms") ? CKR_FUNCTION_NOT_SUPPORTED : translate(&t, items, count);
	if (!rv && is("luna") && VALUE(&t, CKA_CLASS, CK_ULONG) == CKO_SECRET_KEY)
		return CKR_TEMPLATE_INCONSISTENT;
	return rv ? rv : created(CALL(C_CreateObject, s, t.items, t.count, out), &t, out);
}

/* Luna's key wrap. SoftHSM has it only for keys, so the value becomes a key for a moment. */
static CK_RV encrypt_init(CK_SESSION_HANDLE s, CK_MECHANISM *asked, CK_OBJECT_HANDLE key)
{
	CK_BBOOL allowed = CK_FALSE;
	real->C_GetAttributeValue(s, key, &(CK_ATTRIBUTE){CKA_ENCRYPT, &allowed, 1}, 1);
	if (asked->mechanism != LUNA_AES_KW)
		return CKR_MECHANISM_INVALID;
	if (asked->ulParameterLen != 0 && asked->ulParameterLen != 8)
		return CKR_MECHANISM_PARAM_INVALID;
	wrapping_key = key;
	return allowed ? CKR_OK : CKR_KEY_FUNCTION_NOT_PERMITTED;
}

static CK_RV encrypt(CK_SESSION_HANDLE s, CK_BYTE *data, CK_ULONG length, CK_BYTE *out,
		     CK_ULONG *size)
{
	CK_ATTRIBUTE items[] = {{CKA_CLASS, &secret_key, sizeof secret_key},
				{CKA_KEY_TYPE, &generic, sizeof generic},
				{CKA_EXTRACTABLE, &yes, sizeof yes},
				{CKA_VALUE, data, length}};
	CK_OBJECT_HANDLE key;
	CK_RV rv = fails("C_Encrypt") ? fail_code : real->C_CreateObject(s, items, 4, &key);
	if (rv)
		return rv;
	rv = real->C_WrapKey(s, &key_wrap, wrapping_key, key, out, size);
	real->C_DestroyObject(s, key);
	return rv;
}

static CK_RV unwrap(CK_SESSION_HANDLE s, CK_MECHANISM *asked, CK_OBJECT_HANDLE key, CK_BYTE *data,
		    CK_ULONG length, CK_ATTRIBUTE *items, CK_ULONG count, CK_OBJECT_HANDLE *out)
{
	struct template t;
	translate(&t, items, count);
	if (asked->mechanism != LUNA_AES_KW)
		return CKR_MECHANISM_INVALID;
	if (VALUE(&t, CKA_VALUE_LEN, CK_ULONG) != length - 8)
		return CKR_ATTRIBUTE_TYPE_INVALID;
	CK_ATTRIBUTE *value_length = get(&t, CKA_VALUE_LEN); /* SoftHSM refuses it */
	*value_length = t.items[--t.count];
	CK_ATTRIBUTE *lock = get(&t, CKA_MODIFIABLE); /* SoftHSM refuses what comes after it */
	if (lock) {
		CK_ATTRIBUTE last = t.items[t.count - 1];
		t.items[t.count - 1] = *lock, *lock = last;
	}
	unwraps++;
	return CALL(C_UnwrapKey, s, &key_wrap, key, data, length, t.items, t.count, out);
}

static CK_RV generate(CK_SESSION_HANDLE s, CK_MECHANISM *asked, CK_ATTRIBUTE *items, CK_ULONG count,
		      CK_OBJECT_HANDLE *out)
{
	CK_MECHANISM mechanism = {CKM_GENERIC_SECRET_KEY_GEN, NULL, 0};
	struct template t;
	CK_RV rv = translate(&t, items, count);
	if (rv)
		return rv;
	if (is("luna") && asked->mechanism == CKM_AES_KEY_GEN) {
		get(&t, CKA_WRAP)->pValue = &yes; /* for encrypt() */
		return CALL(C_GenerateKey, s, asked, t.items, t.count, out);
	}
	if (asked->mechanism != (is("nshield") ? NSHIELD_KEY_GEN : mechanism.mechanism))
		return CKR_MECHANISM_INVALID;
	get(&t, CKA_KEY_TYPE)->pValue = &generic;
	return created(CALL(C_GenerateKey, s, &mechanism, t.items, t.count, out), &t, out);
}

static CK_RV mechanisms(CK_SLOT_ID slot, CK_MECHANISM_TYPE *out, CK_ULONG *count)
{
	CK_MECHANISM_TYPE listed[] = {CKM_SHA512_HMAC, CKM_GENERIC_SECRET_KEY_GEN,
				      is("luna") ? LUNA_AES_KW : NSHIELD_KEY_GEN, CKM_AES_KEY_GEN};
	*count = is("luna") ? 4 : is("nshield") ? 3 : 2;
	if (out)
		memcpy(out, listed, *count * sizeof *out);
	return CKR_OK;
}

static CK_RV token_info(CK_SLOT_ID slot, CK_TOKEN_INFO *info)
{
	CK_RV rv = CALL(C_GetTokenInfo, slot, info);
	if (is("cloudhsm"))
		info->flags &= ~CKF_USER_PIN_INITIALIZED;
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
	signs++;
	if (sign_ms)
		usleep(1000 * sign_ms);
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

static CK_RV find_init(CK_SESSION_HANDLE s, CK_ATTRIBUTE *items, CK_ULONG count)
{
	struct template t = {.count = count};
	memcpy(t.items, items, count * sizeof *items);
	searches_without_class += !get(&t, CKA_CLASS);
	if (is("cloudhsm") && get(&t, CKA_CLASS) && VALUE(&t, CKA_CLASS, CK_ULONG) == CKO_DATA)
		return CKR_ATTRIBUTE_VALUE_INVALID;
	return real->C_FindObjectsInit(s, items, count);
}

static CK_RV find(CK_SESSION_HANDLE s, CK_OBJECT_HANDLE *out, CK_ULONG most, CK_ULONG *count)
{
	CK_RV rv = CALL(C_FindObjects, s, out, most, count);
	for (CK_ULONG i = 0; rv == CKR_OK && i < *count; i++)
		if (out[i] == fresh && missed_searches > 0)
			missed_searches--, out[i] = out[--*count];
	return rv;
}

static CK_RV attributes(CK_SESSION_HANDLE s, CK_OBJECT_HANDLE object, CK_ATTRIBUTE *out, CK_ULONG n)
{
	if (object == fresh && missed_reads > 0 && missed_reads--)
		return CKR_OBJECT_HANDLE_INVALID;
	return CALL(C_GetAttributeValue, s, object, out, n);
}

static CK_RV initialize(void *given)
{
	CK_C_INITIALIZE_ARGS arguments = *(CK_C_INITIALIZE_ARGS *)given;
	snprintf(profile, sizeof profile, "%s", (char *)arguments.pReserved);
	arguments.pReserved = NULL;
	int uses_lock = arguments.flags & CKF_OS_LOCKING_OK;
	return is("needs-locks") && !uses_lock ? CKR_CANT_LOCK : CALL(C_Initialize, &arguments);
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
	own.C_EncryptInit = encrypt_init;
	own.C_Encrypt = encrypt;
	own.C_UnwrapKey = unwrap;
	own.C_CopyObject = copy;
	own.C_DestroyObject = destroy;
	own.C_FindObjectsInit = find_init;
	own.C_FindObjects = find;
	own.C_GetAttributeValue = attributes;
	own.C_Sign = sign;
	*list = &own;
	return CKR_OK;
}
