// Replaces axios in the bundle. node-vault loads it, but does not use it with our transport.
exports.create = () => () => {
  throw new Error('axios is not part of this build');
};
