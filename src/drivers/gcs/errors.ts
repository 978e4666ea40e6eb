import { fieldOf } from '../../base/fields.ts';
import { type ErrorRules, firstText } from '../../core/storage/errors.ts';
import { advise, quotedCommand } from '../../errors.ts';

export const GCS_ERRORS: ErrorRules = {
  read(error) {
    const code = fieldOf(error, 'code');
    // The SDK puts the URL of the request in front of the message of our own HTTP agent.
    if (code === 'storage_unavailable')
      return { text: firstText(fieldOf(error, 'message'))?.replace(/^request to .* reason: /, '') };
    // This is an object in a response of Cloud Storage, and a name in a response of the token service.
    const body = fieldOf(fieldOf(fieldOf(error, 'response'), 'data'), 'error');
    const [firstError] = [fieldOf(body, 'errors') ?? fieldOf(error, 'errors')].flat();
    const statuses = [fieldOf(fieldOf(error, 'response'), 'status'), code];
    return {
      name: firstText(fieldOf(firstError, 'reason'), body),
      status: statuses.find((status) => typeof status === 'number'),
      text: firstText(fieldOf(body, 'message')),
    };
  },
  meanings: [
    { name: /^(retentionPolicyNotMet|objectUnderActiveHold)$/, code: 'storage_locked' },
    { name: /^forbidden$/, text: /' is subject to bucket's retention policy /, code: 'storage_locked' },
    {
      name: /^forbidden$/,
      text: /' is under active [\w-]+ hold /,
      code: 'storage_locked',
      advice: advise`release the hold with ${quotedCommand('gcloud storage objects update')} if the object
        is no longer needed`,
    },
    {
      name: /^forbidden$/,
      text: /^Permission denied on Cloud KMS key/,
      code: 'storage_denied',
      advice: advise`let Cloud Storage use the key: run
        ${quotedCommand('gcloud storage service-agent --authorize-cmek=KEY')}`,
    },
    {
      name: /^(forbidden|insufficientPermissions)$/,
      text: /^Provided scope\(s\) are not authorized|insufficient authentication scopes/,
      code: 'storage_denied',
      advice: 'give this VM or node pool the access scope "cloud-platform"',
    },
    { name: /^quotaExceeded$/, code: 'storage_no_space' },
    { name: /^(invalid_grant|unauthorized_client)$/, code: 'storage_login_failed' },
    {
      name: /^required$/,
      text: /^Bucket is (a )?requester pays bucket/,
      code: 'storage_misconfigured',
      advice: 'set "options.userProject" to the project that pays for the requests',
    },
    {
      name: /^invalid$/,
      text: /^Cannot insert legacy ACL/,
      code: 'storage_misconfigured',
      advice: 'remove "options.acl"',
    },
    { name: /^rateLimitExceeded$/, code: 'storage_unavailable' },
  ],
};
