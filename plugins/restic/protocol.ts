import type { ServiceDefinition } from '@grpc/grpc-js';
import { fromJSON } from '@grpc/proto-loader';
import protobuf from 'protobufjs';

/** The part of Vault's database plugin protocol, version 5, that we use. */
const DATABASE_PROTO = `
syntax = "proto3";
package dbplugin.v5;
import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto";

service Database {
  rpc Initialize (Config) returns (Config);
  rpc NewUser (NewUserRequest) returns (User);
  rpc UpdateUser (UpdateUserRequest) returns (Empty);
  rpc DeleteUser (User) returns (Empty);
  rpc Type (Empty) returns (TypeResponse);
  rpc Close (Empty) returns (Empty);
}
message Empty {}
message Config { google.protobuf.Struct data = 1; bool verify_connection = 2; }
message User { string username = 1; }
message NewUserRequest {
  UsernameConfig username_config = 1; string password = 2;
  google.protobuf.Timestamp expiration = 3; int32 credential_type = 6;
}
message UsernameConfig { string display_name = 1; string role_name = 2; }
message UpdateUserRequest { string username = 1; ChangePassword password = 2; ChangeExpiration expiration = 3; }
message ChangePassword { string new_password = 1; }
message ChangeExpiration { google.protobuf.Timestamp new_expiration = 1; }
message TypeResponse { string type = 1; }
`;

/** The standard health check of gRPC. Vault's plugin library, go-plugin, requires it. */
const HEALTH_PROTO = `
syntax = "proto3";
package grpc.health.v1;
service Health { rpc Check (Request) returns (Response); }
message Request { string service = 1; }
message Response { int32 status = 1; }
`;

/** The service with which go-plugin tells a plugin to exit. */
const CONTROLLER_PROTO = `
syntax = "proto3";
package plugin;
service GRPCController { rpc Shutdown (Empty) returns (Empty); }
message Empty {}
`;

export const databaseService = parseService(DATABASE_PROTO, 'dbplugin.v5.Database');
export const healthService = parseService(HEALTH_PROTO, 'grpc.health.v1.Health');
export const controllerService = parseService(CONTROLLER_PROTO, 'plugin.GRPCController');

function parseService(source: string, name: string): ServiceDefinition {
  const { root, imports = [] } = protobuf.parse(source, { keepCase: true });
  for (const path of imports) root.addJSON(protobuf.common.get(path)?.nested ?? {});
  const definitions = fromJSON(root.toJSON(), { keepCase: true, longs: Number, defaults: true });
  return definitions[name] as ServiceDefinition;
}
