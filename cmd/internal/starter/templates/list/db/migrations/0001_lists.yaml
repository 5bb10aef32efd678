description: Shared lists and their items
steps:
  - setSchema:
      collection: lists
      jsonSchema:
        required: [_id, name, owner, members]
        additionalProperties: false
        properties:
          _id: { type: string, pattern: "^[A-Za-z0-9-]+$" }
          name: { type: string, minLength: 1, maxLength: 200 }
          owner: { type: string }
          members:
            { type: array, items: { type: string, minLength: 1, maxLength: 200 }, maxItems: 100, uniqueItems: true }
  - setSchema:
      collection: items
      jsonSchema:
        required: [list, title, done, by]
        additionalProperties: false
        properties:
          list: { type: string }
          title: { type: string, minLength: 1, maxLength: 200 }
          done: { type: boolean }
          by: { type: string }
  - createIndex: { collection: lists, fields: [members] }
  - createIndex: { collection: items, fields: [list, _createdAt] }
  - createIndex:
      collection: items
      name: default
      kind: search
      fields: ["$**"]
      options:
        mappings:
          fields:
            title: { type: autocomplete, minGrams: 1 }
