// A minimal reader for protobuf messages. A protobuf package would add 15 ms of loading time to every run.
//
// A message is a sequence of fields. Each begins with a tag, which combines the field's number with its *wire
// type*. The wire type says how the length of the value is determined.

/**
 * The number of fields per record is limited, because a forged record could contain millions. Servers write
 * only two or three.
 */
export const MAX_FIELDS = 100;

const WIRE_VARINT = 0;
const WIRE_64_BITS = 1;
const WIRE_LENGTH_PREFIXED = 2;
const WIRE_32_BITS = 5;

/**
 * Returns the bytes of a field, without copying them. If the field is repeated, returns its last value.
 * Returns undefined if the field is missing or the message is damaged.
 */
export function readField(message: Buffer, field: number): Buffer | undefined {
  let lastValue: Buffer | undefined;
  const isIntact = visitFields(message, MAX_FIELDS, (fieldNumber, value) => {
    if (fieldNumber === field && typeof value !== 'number') lastValue = value;
  });
  return isIntact ? lastValue : undefined;
}

export type OnField = (fieldNumber: number, value: Buffer | number) => void;

/**
 * Calls `onField` for each varint and each length-prefixed field, and skips fields with a fixed size. Returns
 * false if the message is damaged or has more than `maxFields` fields.
 */
export function visitFields(message: Buffer, maxFields: number, onField: OnField): boolean {
  let offset = 0;
  /**
   * Each byte of a varint has 7 bits of the number, lowest first. If the message ends too early, this returns
   * NaN and leaves `offset` beyond the end, so that the message counts as damaged.
   */
  const readVarint = () => {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = message[offset++];
      if (byte === undefined) return Number.NaN;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  };

  for (let fieldCount = 0; offset < message.length && fieldCount < maxFields; fieldCount += 1) {
    const tag = readVarint();
    const fieldNumber = Math.trunc(tag / 8);
    const wireType = tag % 8;
    if (wireType === WIRE_VARINT) onField(fieldNumber, readVarint());
    else if (wireType === WIRE_LENGTH_PREFIXED) {
      const length = readVarint();
      onField(fieldNumber, message.subarray(offset, offset + length));
      offset += length;
    } else if (wireType === WIRE_64_BITS) offset += 8;
    else if (wireType === WIRE_32_BITS) offset += 4;
    else return false;
  }
  return offset === message.length;
}
